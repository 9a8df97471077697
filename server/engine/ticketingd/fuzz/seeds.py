"""Writes the cases in `spec/certificates.toml` to a folder, as seeds for `certificates`."""

import sys
import tomllib
from pathlib import Path
from string import Formatter

from tests.programs.tls.certificate_maker import TRUST_SETTINGS, Certificate, certificates_of

CRATE = Path(__file__).resolve().parents[1]
NEXT = b"NEXT"
"""Stands between the certificates, as `fuzz/checks.rs` expects."""


def ders(template: str, made: dict[str, Certificate]) -> list[bytes]:
    """Return the certificates that a file's template names."""
    named = [(name, form or "") for _, name, form, _ in Formatter().parse(template) if name]
    return [made[name].der + bytes.fromhex(TRUST_SETTINGS.get(form, "")) for name, form in named]


def main(folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    cases = tomllib.loads((CRATE.parents[2] / "spec/certificates.toml").read_text())
    for name, case in cases.items():
        made = certificates_of(case)
        trusted = ders(case.get("ca_file", "{ca}"), made)
        sent = ders(case.get("sends", "{client}"), made)
        (folder / name).write_bytes(bytes([len(trusted)]) + NEXT.join(trusted + sent))
        if template := case.get("key_file", case.get("ca_file")):
            text = template.format_map(made)
            (folder / f"{name}.pem").write_bytes(text.encode(errors="surrogateescape"))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
