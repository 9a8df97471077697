"""Signs the built Java artifacts, and publishes them to Maven Central as one deployment.

Central publishes a deployment whole or not at all. Maven's plugin would make one deployment for
each of the three projects, and would build the artifacts again.
"""

import argparse
import base64
import hashlib
import io
import json
import os
import secrets
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
import zipfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlencode

POLL_S = 10
PATIENCE_S = 2 * 60 * 60


def secret(name: str) -> str:
    if not (value := os.environ.get(name)):
        raise SystemExit(f"{name} must be set: see docs/internals/releasing.md")
    return value


@contextmanager
def signer() -> Iterator[Callable[[Path], bytes]]:
    """Yield a function that returns a file's signature by the key in MAVEN_GPG_KEY."""
    with tempfile.TemporaryDirectory() as home:

        def gpg(*words: str, given: str) -> bytes:
            command = ["gpg", "--homedir", home, "--batch", "--pinentry-mode=loopback", *words]
            done = subprocess.run(command, input=given.encode(), capture_output=True, check=False)
            if done.returncode:
                cause = done.stderr.decode(errors="replace")
                raise SystemExit(f"check MAVEN_GPG_KEY and MAVEN_GPG_PASSPHRASE:\n{cause}")
            return done.stdout

        passphrase = os.environ.get("MAVEN_GPG_PASSPHRASE", "")
        sign = ("--passphrase-fd=0", "--armor", "--output=-", "--detach-sign")
        try:
            gpg("--import", given=secret("MAVEN_GPG_KEY"))
            yield lambda file: gpg(*sign, str(file), given=passphrase)
        finally:
            subprocess.run(["gpgconf", "--homedir", home, "--kill", "gpg-agent"], check=False)


def bundle(repository: Path, components: Sequence[Path]) -> bytes:
    """Return an archive of the artifacts in these folders, with signatures and checksums."""
    archive = io.BytesIO()
    with signer() as sign, zipfile.ZipFile(archive, "w") as zipped:
        for folder in components:
            # Central refuses the other files that Maven leaves in a repository.
            for file in sorted([*folder.glob("*.pom"), *folder.glob("*.jar")]):
                name, data = file.relative_to(repository).as_posix(), file.read_bytes()
                zipped.writestr(name, data)
                zipped.writestr(f"{name}.asc", sign(file))
                for kind in ("md5", "sha1"):
                    zipped.writestr(f"{name}.{kind}", hashlib.new(kind, data).hexdigest())
    return archive.getvalue()


@dataclass(frozen=True)
class Portal:
    """The Publisher API of Maven Central. Each method exits if a request fails."""

    url: str
    pause: Callable[[float], None] = time.sleep

    def publish(self, repository: Path, *, dry_run: bool) -> None:
        """Publish the components that Central lacks. A dry run only has them validated."""
        components = sorted(pom.parent for pom in repository.rglob("*.pom"))
        if not components:
            raise SystemExit(f"{repository} has no artifacts: run ./nox -s release -- build java")
        missing = [each for each in components if not self._has(each.relative_to(repository))]
        if not missing:
            print("java: every artifact is already published")
            return
        archive = bundle(repository, missing)
        if dry_run:
            deployment = self._upload(archive, "USER_MANAGED")
            self._wait(deployment, "VALIDATED")
            self._request("DELETE", f"deployment/{deployment}")
        else:
            self._wait(self._upload(archive, "AUTOMATIC"), "PUBLISHED")

    def _has(self, component: Path) -> bool:
        *group, name, version = component.parts
        query = urlencode({"namespace": ".".join(group), "name": name, "version": version})
        return bool(json.loads(self._request("GET", f"published?{query}"))["published"])

    def _upload(self, archive: bytes, publishing: str) -> str:
        boundary = secrets.token_hex(16)
        head = (
            f"--{boundary}\r\n"
            'Content-Disposition: form-data; name="bundle"; filename="ticketing.zip"\r\n'
            "Content-Type: application/octet-stream\r\n\r\n"
        )
        body = head.encode() + archive + f"\r\n--{boundary}--\r\n".encode()
        kind = f"multipart/form-data; boundary={boundary}"
        return self._request("POST", f"upload?publishingType={publishing}", body, kind).strip()

    def _wait(self, deployment: str, wanted: str) -> None:
        for _ in range(PATIENCE_S // POLL_S):
            status = json.loads(self._request("POST", f"status?id={deployment}"))
            state = status["deploymentState"]
            print(f"java: deployment {deployment} is {state}", flush=True)
            if state == wanted:
                return
            if state == "FAILED":
                errors = json.dumps(status.get("errors"), indent=2)
                raise SystemExit(f"Maven Central refused the deployment:\n{errors}")
            self.pause(POLL_S)
        raise SystemExit(f"deployment {deployment} is not {wanted} yet: run this step again later")

    def _request(self, method: str, path: str, body: bytes | None = None, kind: str = "") -> str:
        user = f"{secret('CENTRAL_USERNAME')}:{secret('CENTRAL_PASSWORD')}"
        headers = {"Content-Type": kind} if kind else {}
        request = urllib.request.Request(f"{self.url}/{path}", body, headers, method=method)
        token = base64.b64encode(user.encode()).decode()
        request.add_unredirected_header("Authorization", f"Bearer {token}")
        try:
            with urllib.request.urlopen(request, timeout=300) as answer:
                return str(answer.read().decode())
        except OSError as error:
            detail = error.read() if isinstance(error, urllib.error.HTTPError) else b""
            cause = f"{error} {detail.decode(errors='replace')}"
            raise SystemExit(f"{method} {request.full_url} failed: {cause}") from None


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.release.central", description=__doc__)
    parser.add_argument("repository", type=Path, help="the folder that Maven deployed to")
    parser.add_argument("--dry-run", action="store_true", help="validate, and drop the deployment")
    options = parser.parse_args()
    Portal(secret("CENTRAL_PUBLISHER_API").rstrip("/")).publish(
        options.repository, dry_run=options.dry_run
    )


if __name__ == "__main__":
    main()
