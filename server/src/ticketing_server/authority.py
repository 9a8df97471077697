"""Creates certificate authorities, and issues certificates.

Importing this module loads `cryptography`, so import it only when it is needed.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID, PublicKeyAlgorithmOID

from ticketing_server.settings import pem
from ticketing_server.settings.permissions import unreadable

LOCALHOST = ("localhost", "127.0.0.1", "::1")
_BACKDATED = timedelta(days=1)
"""Certificates are valid from the day before, so that machines whose clocks lag accept them."""
_USES = {"server": ExtendedKeyUsageOID.SERVER_AUTH, "client": ExtendedKeyUsageOID.CLIENT_AUTH}
_Edwards = ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey
_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | _Edwards


@dataclass(frozen=True, slots=True)
class Credential:
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: _Key

    def save(self, folder: Path, stem: str) -> tuple[Path, Path]:
        """Write `<stem>.pem`, and `<stem>.key` for the owner only. Return their paths."""
        text = serialization.Encoding.PEM
        cert_path, key_path = folder / f"{stem}.pem", folder / f"{stem}.key"
        cert_path.write_bytes(self.certificate.public_bytes(text))
        key_path.touch(0o600)
        plain = serialization.NoEncryption()
        key_path.write_bytes(self.key.private_bytes(text, serialization.PrivateFormat.PKCS8, plain))
        return cert_path, key_path


def new_authority(name: str, valid_for: timedelta) -> Credential:
    """Create a certificate authority. If `valid_for` is negative, it has already expired."""
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(name, key, valid_for, is_authority=True).issuer_name(_name(name))
    return Credential(builder.sign(key, hashes.SHA256()), key)


def load_authority(cert_path: Path, key_path: Path) -> Credential:
    """Read a certificate authority, raising ValueError if it can't be used."""
    chain = _read(cert_path)
    private = _read(key_path)
    try:
        blocks = pem.tidy(chain, is_chain=False)
        certificate = x509.load_pem_x509_certificate(b"".join(blocks))
        public = certificate.public_key()
    except pem.PemError as error:
        raise ValueError(f"{cert_path} {error}") from None
    except (ValueError, UnsupportedAlgorithm) as error:
        raise ValueError(f"{cert_path} contains no usable certificate: {error}") from None
    try:
        key = serialization.load_pem_private_key(pem.key(private), None)
    except pem.PemError as error:
        raise ValueError(f"{key_path} {error}") from None
    except (ValueError, UnsupportedAlgorithm) as error:
        raise ValueError(f"{key_path} contains no usable private key: {error}") from None
    if not isinstance(key, _Key):
        raise ValueError(f"{key_path} must be an ECDSA, EdDSA or RSA key")
    if key.public_key() != public:
        raise ValueError(f"{key_path} does not belong to {cert_path}")
    if certificate.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:
        raise ValueError(f"{key_path} is an RSA key that is restricted to PSS; use another key")
    _check_fields(certificate, cert_path)
    return Credential(certificate, key)


def _check_fields(certificate: x509.Certificate, path: Path) -> None:
    """Raise ValueError for a bad field that `cryptography` would parse only when it is used."""
    try:
        _ = certificate.subject
    except ValueError:
        raise ValueError(f"{path} has a name in an unsupported encoding, such as Latin-1") from None
    try:
        _ = certificate.extensions
    except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise ValueError(f"{path} has a malformed or unsupported extension: {error}") from None


def _read(path: Path) -> bytes:
    try:
        return pem.read(path)
    except OSError as error:
        raise ValueError(f"{str(path)!r} {unreadable(path, error)}") from None


def issue(
    authority: Credential,
    name: str,
    hosts: Iterable[str],
    uses: Iterable[str],
    valid_for: timedelta,
) -> Credential:
    """Create a key, and a certificate for it that names `hosts` (host names or IP addresses).

    `uses` contains `server`, `client` or both. If `valid_for` is negative, the certificate has
    already expired.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    builder = (
        _builder(name, key, valid_for, is_authority=False)
        .issuer_name(authority.certificate.subject)
        .add_extension(x509.ExtendedKeyUsage([_USES[use] for use in uses]), critical=False)
        .add_extension(_identifier(authority), critical=False)
    )
    if names := [_host(host) for host in hosts]:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    digest = None if isinstance(authority.key, _Edwards) else hashes.SHA256()
    return Credential(builder.sign(authority.key, digest), key)


def _builder(
    name: str, key: _Key, valid_for: timedelta, *, is_authority: bool
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
    constraints = x509.BasicConstraints(is_authority, 0 if is_authority else None)
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(min(now, now + valid_for) - _BACKDATED)
        .not_valid_after(now + valid_for)
        .add_extension(constraints, critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _identifier(authority: Credential) -> x509.AuthorityKeyIdentifier:
    """Return the identifier under which the authority's own certificate names its key."""
    try:
        own = authority.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
    except x509.ExtensionNotFound:
        return x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key())
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own.value)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _host(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(text))
    except ValueError:
        return x509.DNSName(text)
