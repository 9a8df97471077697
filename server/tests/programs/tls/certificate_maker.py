"""Makes the certificates and files that `spec/certificates.toml` describes.

| word | meaning |
| --- | --- |
| `by=NAME`, `self` | who signs the certificate |
| `name=TEXT`, `host=NAME` | the common name, and a DNS name |
| `printable` | the common name is a PrintableString instead of a UTF8String |
| `salt=max`, `salt=digest` | the signature is RSA-PSS, with a salt of this length |
| `key=KIND`, `hash=NAME` | the certificate's key, and the hash in its signature |
| `expired`, `future`, `forever` | the validity |
| `ca=yes`, `ca=no`, `ca=none`, `path=N` | the basic constraints |
| `usage=BIT`, `usage=none`, `purpose=NAME` | the key usage, and the extended key usage |
| `permits=NAME`, `excludes=NAME` | name constraints |
| `no-ids`, `other-id`, `issuer-serial` | no key identifiers, an unusual one, the issuer's serial |
| `policies`, `policy-constraints`, `inhibit-any-policy` | critical extensions for policies |
| `critical`, `netscape-server` | more extensions |
| `v1` | X.509 version 1, without extensions |
"""

import base64
import textwrap
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs7
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

AUTHORITY = "ca=yes usage=key_cert_sign"
DEFAULTS = {
    "ca": f"{AUTHORITY} self",
    "other": f"{AUTHORITY} self",
    "mid": f"{AUTHORITY} by=ca",
    "twin": f"{AUTHORITY} self name=ca key-of=ca",
    "mid_twin": f"{AUTHORITY} by=ca name=mid key-of=mid",
    "client": "ca=no usage=digital_signature by=ca",
    "server": "ca=no usage=digital_signature by=other",
}
KEYS: dict[str, Callable[[], Any]] = {
    "p256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "p384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "p521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "rsa1024": lambda: rsa.generate_private_key(65537, 1024),
    "rsa2048": lambda: rsa.generate_private_key(65537, 2048),
    "ed25519": ed25519.Ed25519PrivateKey.generate,
    "ed448": ed448.Ed448PrivateKey.generate,
}
PURPOSES = {
    "client": ExtendedKeyUsageOID.CLIENT_AUTH,
    "server": ExtendedKeyUsageOID.SERVER_AUTH,
    "any": ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE,
}
USAGES = (
    *("digital_signature", "content_commitment", "key_encipherment", "data_encipherment"),
    *("key_agreement", "key_cert_sign", "crl_sign", "encipher_only", "decipher_only"),
)
SALTS: dict[str, Any] = {"max": padding.PSS.MAX_LENGTH, "digest": padding.PSS.DIGEST_LENGTH}
SEQUENCE = 0x30
TRUST_SETTINGS = {
    "trusted": "",
    "trusted-client": "300c300a06082b06010505070302",
    "trusted-server": "300c300a06082b06010505070301",
    "rejected-client": "300ca00a06082b06010505070302",
}
"""What `openssl x509 -trustout` appends, also with `-addtrust` or `-addreject`."""


def wrap(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    length = len(content).to_bytes(1 if len(content) < 256 else 2)
    return bytes([tag] if len(content) < 128 else [tag, 0x80 + len(length)]) + length + content


def fields(der: bytes) -> list[bytes]:
    """Return the encoded elements of a DER sequence."""

    def header_bytes(element: bytes) -> int:
        return 2 + max(0, element[1] - 0x80)

    found, rest = [], der[header_bytes(der) :]
    while rest:
        start = header_bytes(rest)
        end = start + int.from_bytes(rest[2:start] or rest[1:2])
        found.append(rest[:end])
        rest = rest[end:]
    return found


def pem(der: bytes, label: str = "CERTIFICATE") -> str:
    body = textwrap.fill(base64.b64encode(der).decode(), 64)
    return f"-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"


class Certificate:
    """A certificate that is made when it is first used. `format` returns its forms."""

    def __init__(self, name: str, words: str, others: Mapping[str, Certificate]) -> None:
        self._words = dict(word.partition("=")[::2] for word in f"name={name} {words}".split())
        self._others = others
        kind = _ASN1Type.PrintableString if "printable" in self._words else _ASN1Type.UTF8String
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self._words["name"], kind)])
        self.serial = x509.random_serial_number()

    @cached_property
    def key(self) -> Any:
        if owner := self._words.get("key-of"):
            return self._others[owner].key
        return KEYS[self._words.get("key", "p256")]()

    @property
    def issuer(self) -> Certificate:
        return self if "self" in self._words else self._others[self._words["by"]]

    @property
    def key_id(self) -> bytes:
        usual = x509.SubjectKeyIdentifier.from_public_key(self.key.public_key()).digest
        return usual[::-1] if "other-id" in self._words else usual

    @cached_property
    def der(self) -> bytes:
        words, signer = self._words, self.issuer.key
        days = -20 if "expired" in words else 10 if "future" in words else -1
        start = datetime.now(UTC) + timedelta(days)
        end = start + timedelta(10)
        if "forever" in words:
            start, end = datetime(1960, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, tzinfo=UTC)
        builder = x509.CertificateBuilder(
            self.issuer.name, self.name, self.key.public_key(), self.serial, start, end
        )
        for extension, is_critical in () if "v1" in words else self._extensions():
            builder = builder.add_extension(extension, is_critical)
        digest = getattr(hashes, words.get("hash", "sha256").upper())()
        is_sha_1 = digest.name == "sha1"
        is_edwards = isinstance(signer, ed25519.Ed25519PrivateKey)
        pss = padding.PSS(padding.MGF1(digest), SALTS[words["salt"]]) if "salt" in words else None
        usable = None if is_edwards else hashes.SHA256() if is_sha_1 else digest
        made = builder.sign(signer, usable, rsa_padding=pss)
        if "v1" not in words and not is_sha_1:
            return made.public_bytes(Encoding.DER)
        # The library makes neither of these.
        version, serial, algorithm, *rest = fields(made.tbs_certificate_bytes)
        if is_sha_1:
            algorithm = bytes.fromhex("300906072a8648ce3d0401")
        signed = wrap(SEQUENCE, b"" if "v1" in words else version, serial, algorithm, *rest)
        signature = wrap(0x03, b"\0", signer.sign(signed, ec.ECDSA(digest)))
        return wrap(SEQUENCE, signed, algorithm, signature)

    def _extensions(self) -> Iterator[tuple[x509.ExtensionType, bool]]:
        words, issuer = self._words, self.issuer
        if words["ca"] != "none":
            path = int(words["path"]) if "path" in words else None
            yield x509.BasicConstraints(words["ca"] == "yes", path), True
        if words["usage"] != "none":
            yield x509.KeyUsage(*(usage == words["usage"] for usage in USAGES)), True
        if "purpose" in words:
            yield x509.ExtendedKeyUsage([PURPOSES[words["purpose"]]]), False
        if "no-ids" not in words:
            yield x509.SubjectKeyIdentifier(self.key_id), False
            names, serial = None, None
            if "issuer-serial" in words:
                names, serial = [x509.DirectoryName(issuer.issuer.name)], issuer.serial
            yield x509.AuthorityKeyIdentifier(issuer.key_id, names, serial), False
        if "host" in words:
            yield x509.SubjectAlternativeName([x509.DNSName(words["host"])]), False
        if "permits" in words:
            yield x509.NameConstraints([x509.DNSName(words["permits"])], None), True
        if "excludes" in words:
            yield x509.NameConstraints(None, [x509.DNSName(words["excludes"])]), True
        unknown = x509.ObjectIdentifier("1.2.3.4")
        if "policies" in words:
            yield x509.CertificatePolicies([x509.PolicyInformation(unknown, None)]), True
        if "policy-constraints" in words:
            yield x509.PolicyConstraints(0, None), True
        if "inhibit-any-policy" in words:
            yield x509.InhibitAnyPolicy(0), True
        if "critical" in words:
            yield x509.UnrecognizedExtension(unknown, b"\x05\x00"), True
        if "netscape-server" in words:
            kind = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
            yield x509.UnrecognizedExtension(kind, bytes.fromhex("03020640")), False

    def __format__(self, form: str) -> str:
        if form.endswith("key"):
            return self._key_file(form)
        if form == "crl":
            now = datetime.now(UTC)
            revoked = x509.RevokedCertificateBuilder(self._others["client"].serial, now).build()
            builder = x509.CertificateRevocationListBuilder(self.name, now, now + timedelta(10))
            made = builder.add_revoked_certificate(revoked).sign(self.key, hashes.SHA256())
            return made.public_bytes(Encoding.PEM).decode()
        if form in TRUST_SETTINGS:
            return pem(self.der + bytes.fromhex(TRUST_SETTINGS[form]), "TRUSTED CERTIFICATE")
        if form == "with-ca":
            return pem(self.der + self._others["ca"].der)
        if form == "pkcs7":
            certificates = [x509.load_der_x509_certificate(self.der)]
            return pkcs7.serialize_certificates(certificates, Encoding.PEM).decode()
        form, is_key, layout = form.partition("key+")
        text, form = (self._key_file("key"), layout) if is_key else (pem(self.der), form)
        lines = text.splitlines(keepends=True)
        return {
            "": text,
            "unended": text.rstrip(),
            "crlf": text.replace("\n", "\r\n"),
            "cr": text.replace("\n", "\r"),
            "one-line": text.replace("\n", " "),
            "indented": textwrap.indent(text, "  \t"),
            "commented": textwrap.indent(text, "# "),
            "short-begin": text[1:],
            "no-end": "".join(lines[:-1]),
            "line-missing": "".join(lines[:3] + lines[4:]),
            "starred": f"{text[:100]}*{text[101:]}",
            "old-label": pem(self.der, "X509 CERTIFICATE"),
            # Bytes above 127 become surrogates, which the test turns back into bytes.
            "named-in-latin-1": f"friendlyName: Z\udcfcrich\n{text}",
            "utf-16": text.encode("utf-16").decode("ascii", "surrogateescape"),
            "utf-16-be": text.encode("utf-16-be").decode(),
        }[form]

    def _key_file(self, form: str) -> str:
        layout = PrivateFormat.TraditionalOpenSSL if form == "old-key" else PrivateFormat.PKCS8
        encryption: serialization.KeySerializationEncryption = serialization.NoEncryption()
        if form == "encrypted-key":
            encryption = serialization.BestAvailableEncryption(b"password")
        if form != "java-key":
            return self.key.private_bytes(Encoding.PEM, layout, encryption).decode()
        # Java leaves out the public key, which is optional.
        version, algorithm, inner = fields(self.key.private_bytes(Encoding.DER, layout, encryption))
        private = wrap(SEQUENCE, *fields(fields(inner)[0])[:2])
        return pem(wrap(SEQUENCE, version, algorithm, wrap(0x04, private)), "PRIVATE KEY")


def certificates_of(case: Mapping[str, str]) -> dict[str, Certificate]:
    made: dict[str, Certificate] = {}
    for name, words in DEFAULTS.items():
        made[name] = Certificate(name, f"{words} {case.get(name, '')}", made)
    return made
