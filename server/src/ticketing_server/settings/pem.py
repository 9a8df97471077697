"""Finds the certificates or the key in a PEM file. `spec/certificates.toml` has the cases.

OpenSSL silently skips a block that is indented, isn't UTF-8, follows a byte order mark or has a
damaged first line. Such a file is therefore tidied before OpenSSL reads it, or refused.
"""

import base64
import codecs
import errno
import os
import re
import ssl
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import lru_cache
from pathlib import Path

from ticketing_server.protocol.constants_gen import TLS_FILE_BYTES_MAX

_MARKER = re.compile(rb"-----(BEGIN|END) ([A-Z0-9 .#]+)-----")
_KEY = re.compile(
    rb"(?:\A|[\r\n]|-----)[ \t]*-----BEGIN ([A-Z0-9 ]*PRIVATE KEY)-----([\w+/=\s]*)-----END \1-----"
)
_TRUSTED = b"TRUSTED CERTIFICATE"
_CERTIFICATES = (b"CERTIFICATE", b"X509 CERTIFICATE", _TRUSTED)
_BUNDLES = (b"PKCS7", b"CMS")
_HEADER = rb"\x30(?:[\x00-\x80]|\x81.|\x82..|\x83...)"
"""The start of an ASN.1 sequence. Windows and Java may leave the length open."""
_DER_KEY = "is a private key in DER format, not PEM; convert it with: openssl pkey -inform DER"
_BINARY = {
    rb"\x02\x01\x03": "is a PKCS #12 (PFX) file, not PEM; convert it with: openssl pkcs12 {}",
    rb"\x02\x01[\x00\x01]": _DER_KEY,
    _HEADER + rb"\x06": _DER_KEY,
    _HEADER + rb"[\xa0\x02]": (
        "is a certificate in DER format, not PEM; convert it with: openssl x509 -inform DER"
    ),
    rb"\x06\x09": (
        "is a PKCS #7 file in DER format, not PEM; convert it with: openssl pkcs7 -inform DER"
        " -print_certs"
    ),
}
"""The binary formats, by the first bytes in their outer sequence."""
_DESCRIPTORS = Path("/proc/self/fd")


class PemError(Exception):
    """Raised if a certificate or key can't be read. The message omits the file's name."""


def read(path: Path) -> bytes:
    """Return a file's contents. Raise OSError if it can't be read or is too large."""
    with path.open("rb") as file:
        content = file.read(TLS_FILE_BYTES_MAX + 1)
    if len(content) > TLS_FILE_BYTES_MAX:
        raise OSError(errno.EFBIG, f"it is larger than {TLS_FILE_BYTES_MAX >> 20} MiB")
    return content


def tidy(content: bytes, *, is_chain: bool) -> list[bytes]:
    """Return a block for each certificate, in the form that OpenSSL and gRPC read.

    There is at least one.
    """
    _refuse_binary("certificate", content)
    blocks: list[bytes] = []
    for number, label, lines in _blocks(content):
        if label in _BUNDLES:
            raise PemError(
                f"line {number}: a {label.decode()} block can't be used; convert it with"
                " openssl pkcs7 -print_certs"
            )
        if label in _CERTIFICATES:
            certificate = _certificate(number, label, lines)
            if is_chain and label == _TRUSTED and blocks:
                # OpenSSL reads this label only at the start of a chain.
                label = b"CERTIFICATE"
                lines = base64.encodebytes(certificate).split()
            blocks.append(_block(label, lines))
    if not blocks:
        raise PemError(_instead_of("certificate", content))
    return blocks


def key(content: bytes) -> bytes:
    """Return a block with a file's first private key, in the form that OpenSSL and gRPC read."""
    _refuse_binary("private key", content)
    text = _plain(content)
    found = _KEY.search(text)
    if found and not found[1].startswith(b"ENCRYPTED"):
        return _block(found[1], found[2].split())
    if b"ENCRYPTED" in text:
        raise PemError("is encrypted; use a copy without a password")
    if b"PRIVATE KEY-----" in text:
        raise PemError("is damaged")
    raise PemError(_instead_of("private key", content))


def _refuse_binary(wanted: str, content: bytes) -> None:
    """Raise PemError if a file isn't text, or a part of it isn't.

    Text in UTF-16 or UTF-32 contains NUL. Other bytes between the blocks are harmless, and
    `openssl pkcs12` writes names there in Latin-1.
    """
    if b"-----BEGIN " not in content:
        for start, text in _BINARY.items():
            if re.match(_HEADER + start, content, re.DOTALL):
                part = "-nokeys" if wanted == "certificate" else "-nocerts -nodes"
                raise PemError(f"{text.format(part)} -in FILE -out NEW.pem")
    if b"\0" in content:
        raise PemError("contains NUL, so it is not PEM text; save the file as UTF-8")


def _instead_of(wanted: str, content: bytes) -> str:
    """Say what a file contains that lacks a certificate or a private key."""
    with suppress(PemError):
        for _, label, _ in _blocks(content):
            return f"contains no {wanted}, only a {label.decode()} block"
    return f"contains no {wanted}"


def _block(label: bytes, lines: list[bytes]) -> bytes:
    return b"\n".join(
        [b"", b"-----BEGIN %s-----" % label, *lines, b"-----END %s-----" % label, b""]
    )


@contextmanager
def tidied(path: Path, content: bytes, blocks: list[bytes]) -> Iterator[Path]:
    """Yield the path of a file in which OpenSSL finds `blocks`, which come from `content`."""
    padded = b"\n%s\n" % content.removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n")
    if path.is_file() and _contains_in_order(padded, blocks):
        yield path
        return
    with ExitStack() as stack:
        try:
            copy = _scratch_file(stack)
            copy.write_bytes(b"".join(blocks))
        except OSError as error:
            raise PemError(
                "must be a regular UTF-8 file whose BEGIN and END lines stand alone, without"
                " indentation or byte order marks, because a tidy copy can't be written:"
                f" {error.strerror}"
            ) from None
        yield copy


def _contains_in_order(text: bytes, blocks: list[bytes]) -> bool:
    at = 0
    return all((at := text.find(block, at)) >= 0 for block in blocks)


def _scratch_file(stack: ExitStack) -> Path:
    # A container often has no writable folder.
    if sys.platform == "linux" and hasattr(os, "memfd_create") and _DESCRIPTORS.is_dir():
        descriptor = os.memfd_create("tidy.pem")
        stack.callback(os.close, descriptor)
        return _DESCRIPTORS / str(descriptor)
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="ticketing-")), "tidy.pem")


def certificates(content: bytes) -> list[bytes]:
    """Return a file's certificates in DER format."""
    return [_certificate(*block) for block in _blocks(content) if block[1] in _CERTIFICATES]


def has_revocation_list(content: bytes) -> bool:
    """Return whether a file contains a certificate revocation list."""
    return any(label == b"X509 CRL" for _, label, _ in _blocks(content))


def _plain(content: bytes) -> bytes:
    """Return a file's text without the byte order marks of the files that it was joined from."""
    return content.replace(codecs.BOM_UTF8, b"")


def _blocks(content: bytes) -> Iterator[tuple[int, bytes, list[bytes]]]:
    """Yield the number of each block's first line, its label, and the words in it."""
    start = 0
    label = b""
    words: list[bytes] = []
    for number, line in enumerate(_plain(content).splitlines(), 1):
        at = 0
        for marker in _MARKER.finditer(line):
            before = line[at : marker.start()].strip()
            at = marker.end()
            if label:
                if marker.groups() != (b"END", label):
                    raise PemError(f"line {start}: the block has no END line")
                yield start, label, words + before.split()
                label = b""
            elif before.startswith(b"#"):
                break
            elif marker[1] == b"END":
                raise PemError(f"line {number}: the block that ends here has no BEGIN line")
            elif before:
                raise PemError(f"line {number}: there is text before -----BEGIN")
            else:
                start = number
                label = marker[2]
                words = []
        if label:
            words += line[at:].split()
    if label:
        raise PemError(f"line {start}: the block has no END line")


def _certificate(number: int, label: bytes, words: list[bytes]) -> bytes:
    """Return a block's certificate, without the trust settings that may follow it."""
    try:
        der = base64.b64decode(b"".join(words), validate=True)
        start = 2 + max(0, der[1] - 0x80)
        end = start + int.from_bytes(der[2:start] or der[1:2])
        _check(der[:end])
        if end == len(der) or label == _TRUSTED:
            return der[:end]
    except ValueError, IndexError, ssl.SSLError:
        pass
    raise PemError(f"line {number}: the certificate is damaged")


# A reload blocks the event loop, and a bundle may have hundreds of certificates.
@lru_cache(maxsize=1024)
def _check(der: bytes) -> None:
    """Raise an error if OpenSSL can't parse a certificate."""
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=der)
