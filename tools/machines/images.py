"""Builds the project's images with buildah, on stand-ins for the base images.

No container registry is contacted. A stand-in has Debian's packages, conda-forge's Python and this
machine's Rust where the official image has its own.
"""

import re
import ssl
from collections.abc import Sequence
from pathlib import Path
from tempfile import NamedTemporaryFile

from tools.builds import released
from tools.builds.environments import ROOT
from tools.machines.cache import CACHE, cached, digest_of, run
from tools.machines.debian import root_folder
from tools.machines.programs import TICKETINGD_SOURCES
from tools.release.version import current

PAUSE = "localhost/pause:1"
_TICKETINGD = "deploy/Dockerfile.ticketingd"
_BASE = (
    *("base-files", "base-passwd", "dash", "coreutils", "libc-bin", "netbase"),
    # gRPC needs this library, which every Debian image has for apt.
    "libstdc++6",
)
_COMPILER = ("gcc", "libc6-dev")
_TRUST = "/etc/ssl/certs/ca-certificates.crt"
_PYTHON = """
FROM scratch
COPY . /
COPY --from=python bin /usr/local/bin
COPY --from=python lib /usr/local/lib
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
"""
_LINKER = "RUN ln -s gcc /usr/bin/cc\n"
_RUST = """
FROM {python}
COPY bin/cargo bin/rustc /usr/local/rustup/bin/
COPY lib/*.so* /usr/local/rustup/lib/
COPY lib/rustlib/{host} /usr/local/rustup/lib/rustlib/{host}
RUN mkdir -p /usr/local/cargo/bin && ln -s /usr/local/rustup/bin/* /usr/local/cargo/bin
ENV CARGO_HOME=/usr/local/cargo PATH=/usr/local/cargo/bin:$PATH
"""
_INSTANT_RUST = """
FROM scratch
COPY usr/bin/busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY --from=ticketingd /ticketingd /compiled/bin/
RUN echo 'cp -R /compiled /opt/ticketing' > /bin/cargo \\
    && touch /bin/rustc && chmod +x /bin/cargo /bin/rustc && mkdir /opt
"""
_PAUSE = """
FROM scratch
COPY usr/bin/busybox /
USER 65535:65535
ENTRYPOINT ["/busybox", "sleep", "inf"]
"""


def _buildah(*words: str | Path) -> str:
    # The store is private, and its mounts exist only in the command's own namespace.
    store = ("--root", CACHE / "store", "--runroot", CACHE / "store-state")
    return run("unshare", "--mount", "buildah", *store, "--storage-driver=overlay", *words)


def _build(tag: str, dockerfile: str | Path, context: Path, *options: str) -> None:
    fixed = ("--quiet", "--pull-never", "--isolation=chroot", "--format=docker")
    _buildah("build", *fixed, *options, "--file", dockerfile, "--tag", tag, context)
    _buildah("rmi", "--prune")


def _build_from_text(tag: str, text: str, context: Path, *options: str) -> None:
    with NamedTemporaryFile("w") as file:
        print(text, file=file, flush=True)
        _build(tag, file.name, context, *options)


def _save(image: str, tag: str, folder: Path) -> None:
    _buildah("push", "--quiet", image, f"docker-archive:{folder / 'image.tar'}:{tag}")


def _base_images() -> list[str]:
    """Return the names of the images for Rust, for building with Python, and for running it."""
    return re.findall(r"(?m)^FROM (\S+)", (ROOT / "deploy/Dockerfile").read_text("utf-8"))


def _python(image: str) -> Path:
    """Return the folder with an image's version of Python, made to run in `/usr/local`."""
    version = re.findall(r":([\d.]+)", image)[0]

    def make(folder: Path) -> None:
        create = ("micromamba", "create", "--yes", "--quiet", f"--prefix={folder / 'local'}")
        source = ("--override-channels", "--channel=conda-forge", f"python={version}", "pip")
        run(*create, "--relocate-prefix=/usr/local", "--always-copy", *source)

    return cached("python", [version], make) / "local"


def _stand_ins() -> Path:
    rust, python, slim = names = _base_images()
    with_python = f"--build-context=python={_python(python)}"
    small = root_folder("python-root", "extract", _BASE)
    large = root_folder("compiler-root", "extract", (*_BASE, *_COMPILER))
    compiler = run("rustc", "-vV")

    def make(_: Path) -> None:
        # An earlier build may have left a container, which would keep its stand-in from going.
        _buildah("rm", "--all")
        _build_from_text(slim, _PYTHON, small, with_python)
        _build_from_text(python, _PYTHON + _LINKER, large, with_python)
        text = _RUST.format(python=python, host=re.findall("host: (.*)", compiler)[0])
        _build_from_text(rust, text, Path(run("rustc", "--print=sysroot")))

    inputs = [*names, str(small), str(large), compiler, _PYTHON, _LINKER, _RUST]
    return cached("stand-ins", inputs, make)


def _compile(name: str, dockerfile: str, clone: Path, *options: str) -> None:
    # Cargo and pip must trust what this machine trusts, because it may be behind a proxy.
    trust = f"--volume={ssl.get_default_verify_paths().cafile or _TRUST}:{_TRUST}:ro"
    _build(name, clone / dockerfile, clone / "server", trust, *options)


def _image(name: str, dockerfile: str, sources: Sequence[str]) -> Path:
    def make(folder: Path) -> None:
        _compile(name, dockerfile, ROOT)
        _save(name, f"{name}:{current()}", folder)

    inputs = [str(_stand_ins()), digest_of(dockerfile, *sources)]
    return cached(f"image-{name}", inputs, make) / "image.tar"


def ticketingd_image() -> Path:
    """Return the archive of today's image, whose tag is today's version."""
    return _image("ticketingd", _TICKETINGD, TICKETINGD_SOURCES)


def released_image(commit: str) -> Path:
    """Return the archive of a release's image of ticketingd, whose tag is the commit."""

    def make(folder: Path) -> None:
        # The release names an older image of Rust, which has no stand-in.
        _compile("released", _TICKETINGD, released.export(commit), f"--from={_base_images()[0]}")
        _save("released", f"ticketingd:{commit}", folder)

    return cached("image-released", [str(_stand_ins()), commit], make) / "image.tar"


def pause_image() -> Path:
    """Return the archive of `PAUSE`, a stand-in for the image that holds a pod's namespaces."""
    shell = root_folder("shell-root", "extract", ["busybox-static"])

    def make(folder: Path) -> None:
        _build_from_text("pause", _PAUSE, shell)
        _save("pause", PAUSE, folder)

    return cached("image-pause", [str(shell), _PAUSE, PAUSE], make) / "image.tar"


def output_of_reference_image(*command: str) -> str:
    """Run a command in the image of ticketing-server, on this computer, and return its output."""
    sources = ("server/engine", "server/src", "server/pyproject.toml")
    _image("ticketing-server", "deploy/Dockerfile", sources)
    container = _buildah("from", "--pull-never", "ticketing-server")
    try:
        return _buildah("run", "--isolation=chroot", container, "--", *command)
    finally:
        _buildah("rm", container)


def instant_rust_image() -> Path:
    """Return a stand-in for Rust's image, with which Docker builds ticketingd's in seconds.

    Compiling under emulation would take hours. This image's `cargo` therefore only copies the
    program that buildah has compiled from the same Dockerfile.
    """
    daemon = ticketingd_image()
    shell = root_folder("shell-root", "extract", ["busybox-static"])

    def make(folder: Path) -> None:
        _build_from_text("instant", _INSTANT_RUST, shell)
        _save("instant", _base_images()[0], folder)

    return cached("image-rust", [str(daemon), str(shell), _INSTANT_RUST], make) / "image.tar"
