"""Installs missing test tools on Debian and Ubuntu.

A tool that is on the PATH is used as it is. Most others come from distribution packages, and the
rest from conda-forge or npm, if micromamba or npm is installed.
The distribution's compilers are too old for most clients, so a missing one is only named.
"""

import argparse
import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from ticketing_conformance.adapters.languages import ROOT_DIR
from ticketing_spec.own_tools import FOLDER, PROGRAMS

from tools.builds.versions import lacks, numbers

POSTGRESQL_VERSIONS = Path("/usr/lib/postgresql")
"""Debian installs each version's server here, and doesn't put it on the PATH."""
NEWEST_PYTHON = "python3.15"
"""Users have it, but `.python-version` must name a Python on which the fuzzer runs."""
NOT_INSTALLED = ("cc", "c++", "cmake", "javac", "mvn", "go", "node", "cargo")
"""The toolchains that you must install yourself."""
ZOOKEEPER_JAR = Path("/usr/share/java/zookeeper.jar")
NGINX_STREAM = Path("/usr/lib/nginx/modules/ngx_stream_module.so")
KUBERNETES = FOLDER / "conda" / "kubernetes"
ARM64 = "aarch64-unknown-linux-gnu"
RUST_FOR_ARM64 = FOLDER / "conda" / "rust-for-arm64"


@dataclass(frozen=True)
class Tool:
    """A tool that can be installed if it is missing."""

    name: str
    what_for: str
    probe: str
    """A program name or file path whose presence shows that the tool is installed."""
    packages: tuple[str, ...] = ()
    """The Debian packages that contain the tool."""
    command: tuple[str, ...] = ()
    """The command that installs the tool if there is no package.

    It runs in the repository root.
    """
    needs: str = ""
    """A program that `command` needs, such as `npm`."""
    executable: Path | None = None
    """The program that `command` installs. A launcher with the name `probe` starts it."""
    must_be_own: bool = False
    """Whether only our launcher counts, and not the system's program of that name."""
    has_substitute: Callable[[], bool] | None = None
    """Says whether something else is installed that makes the tool unnecessary."""

    def is_there(self) -> bool:
        """Return whether the tool is already installed."""
        if self.has_substitute and self.has_substitute():
            return True
        found, launcher = find_program(self.probe), PROGRAMS / self.probe
        if self.executable and (self.must_be_own or found == str(launcher)):
            return launcher.exists() and self.executable.exists()
        return found is not None or (ROOT_DIR / self.probe).exists()


def find_program(name: str) -> str | None:
    """Return the path of a program that is on the PATH or belongs to Debian's PostgreSQL."""
    found = POSTGRESQL_VERSIONS.glob("[0-9]*/bin")
    folders = sorted(found, key=lambda it: numbers(it.parent.name), reverse=True)
    return shutil.which(name) or shutil.which(name, path=os.pathsep.join(map(str, folders)))


def has_arm64_target() -> bool:
    """Return whether the Rust on the PATH has arm64's standard library, as rustup can add it."""
    if shutil.which("rustc") is None:
        return False
    command = ["rustc", "--print=target-libdir", f"--target={ARM64}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.returncode == 0 and Path(done.stdout.strip()).is_dir()


def from_conda(name: str, what_for: str, program: str, package: str, path: str = "") -> Tool:
    """Return a tool from conda-forge. `package` may name several, separated by spaces.

    `path` is its executable, if that isn't `bin/PROGRAM`.
    """
    prefix = FOLDER / "conda" / program
    executable = prefix / (path or f"bin/{program}")
    tool = off_the_path(name, what_for, prefix, program, package)
    return replace(tool, probe=program, executable=executable)


def off_the_path(name: str, what_for: str, prefix: Path, program: str, package: str) -> Tool:
    """Return programs from conda-forge that stay in `prefix`, so that they hide no others."""
    create = ("micromamba", "create", "-y", "-q", "-p", str(prefix))
    return Tool(
        f"{name} ({package})",
        what_for,
        str(prefix / "bin" / program),
        command=(*create, "--override-channels", "-c", "conda-forge", *package.split()),
        needs="micromamba",
    )


def unpacked(what_for: str, program: str, packages: str) -> Tool:
    """Return a tool from a Debian package that would start a server if it were installed.

    `packages` may name several, separated by spaces. The first that exists is used.
    """
    prefix = FOLDER / "debian" / program
    download = " || ".join(f"apt-get download {name}" for name in packages.split())
    script = f'mkdir -p "$1" && cd "$1" && ({download}) && dpkg-deb -x *.deb . && rm *.deb'
    return Tool(
        program,
        what_for,
        program,
        command=("sh", "-c", script, "sh", str(prefix)),
        needs="apt-get",
        executable=prefix / "usr" / "bin" / program,
    )


def _launcher(executable: Path) -> str:
    return f'#!/bin/sh\nexec {shlex.quote(str(executable))} "$@"\n'


TOOLS = (
    Tool("make", "load generator", "make", ("make",)),
    Tool("pkg-config", "C client", "pkg-config", ("pkg-config",)),
    Tool("OpenSSL", "TLS of the C client", "/usr/include/openssl/ssl.h", ("libssl-dev",)),
    Tool("openssl", "checks the server's certificates", "openssl", ("openssl",)),
    Tool("Clang", "C sanitizers", "clang-22", ("clang-22",)),
    Tool("libFuzzer", "C client", "/usr/share/doc/libclang-rt-22-dev", ("libclang-rt-22-dev",)),
    Tool("Valgrind", "C client", "valgrind", ("valgrind",)),
    Tool("libabigail", "the API check of the C client", "abidiff", ("abigail-tools",)),
    Tool("Doxygen", "API pages of the C client", "doxygen", ("doxygen",)),
    Tool("Redis", "the recipes", "redis-server", ("redis-server",)),
    Tool("PostgreSQL", "the fencing recipes", "initdb", ("postgresql",)),
    Tool("hiredis", "peer of the C client", "/usr/include/hiredis/hiredis.h", ("libhiredis-dev",)),
    Tool("redis-rb", "peer of the Ruby client", "/usr/share/doc/ruby-redis", ("ruby-redis",)),
    Tool("hiredis-rb", "driver of redis-rb", "/usr/share/doc/ruby-hiredis", ("ruby-hiredis",)),
    Tool("iproute2", "network partitions between nodes", "ip", ("iproute2",)),
    Tool("nftables", "network partitions between nodes", "nft", ("nftables",)),
    Tool("strace", "hanging disks in the bench", "strace", ("strace",)),
    Tool("tshark", "the Wireshark dissector", "tshark", ("tshark",)),
    Tool("Chromium", "the console in a browser", "chromium", ("chromium",)),
    Tool("ShellCheck", "the package's scripts", "shellcheck", ("shellcheck",)),
    Tool("sudo", "ticketing run at a terminal", "sudo", ("sudo",)),
    Tool("zsh", "completion of ticketing", "zsh", ("zsh",)),
    Tool("fish", "completion of ticketing", "fish", ("fish",)),
    Tool("groff", "manual page of ticketing", "groff", ("groff-base",)),
    Tool("man", "manual page of ticketing", "man", ("man-db",)),
    Tool(
        "Ruby",
        "the Ruby client",
        "rubocop",
        ("ruby", "ruby-minitest", "ruby-async", "bundler", "rubocop", "yard"),
    ),
    Tool("Sidekiq", "its recipe", "sidekiq", ("ruby-sidekiq", "ruby-railties", "ruby-activejob")),
    Tool("Active Record", "its recipe", "/usr/share/doc/ruby-pg", ("ruby-activerecord", "ruby-pg")),
    Tool("GnuPG", "signing of the Java packages", "gpg-agent", ("gnupg",)),
    from_conda(
        ".NET SDK",
        "the C# client and ASP.NET Core",
        "dotnet",
        "dotnet-sdk=8 dotnet-aspnetcore=8",
        "lib/dotnet/dotnet",
    ),
    from_conda(
        ".NET SDK",
        "the C# client",
        "dotnet10",
        "dotnet-sdk=10 dotnet-aspnetcore=10",
        "lib/dotnet/dotnet",
    ),
    from_conda("Bun", "the JavaScript client", "bun", "bun=1"),
    from_conda("Deno", "the JavaScript client", "deno", "deno=2"),
    from_conda("Compose", "the Deploy page's files", "docker-compose", "docker-compose"),
    from_conda("actionlint", "the workflows", "actionlint", "actionlint"),
    from_conda("Helm", "the chart for Kubernetes", "helm", "kubernetes-helm=4"),
    from_conda("Redis", "the bench's peer", "redis-server8", "redis-server=8", "bin/redis-server"),
    from_conda("Valkey", "the bench's peer", "valkey-server", "valkey-server=9"),
    from_conda("MySQL", "the fencing recipes", "mysqld", "mysql-server=9"),
    # Debian 13 has a package for promtool, and in Debian 12 it is part of Prometheus.
    unpacked("the alert rules", "promtool", "promtool prometheus"),
    unpacked("the alerts on real nodes", "prometheus", "prometheus"),
    Tool("curl", "the runbooks", "curl", ("curl",)),
    Tool("ping", "the troubleshooting page's MTU test", "ping", ("iputils-ping",)),
    Tool(
        "TypeScript and Kaitai",
        "JavaScript constants, the Kaitai decoder",
        "spec/tools/node_modules/.bin/tsc",
        command=("npm", "install", "--no-package-lock", "--prefix", "spec/tools"),
        needs="npm",
    ),
)
FULL_TOOLS = (
    from_conda("CPython", "the newest Python", NEWEST_PYTHON, "python=3.15"),
    Tool("HAProxy", "the page on load balancers", "haproxy", ("haproxy",)),
    Tool("nginx", "the same page", str(NGINX_STREAM), ("nginx", "libnginx-mod-stream")),
)
MACHINE_TOOLS = (
    Tool("QEMU", "the machines", "qemu-system-x86_64", ("qemu-system-x86",)),
    Tool("qemu-img", "their disks", "qemu-img", ("qemu-utils",)),
    Tool("mke2fs", "their disks", "mke2fs", ("e2fsprogs",)),
    Tool("mmdebstrap", "their Debian", "mmdebstrap", ("mmdebstrap", "debian-archive-keyring")),
    Tool("OpenSSH", "commands on them", "ssh", ("openssh-client",)),
    Tool("buildah", "the images", "buildah", ("buildah",)),
    Tool("lintian", "the package", "lintian", ("lintian",)),
    off_the_path(
        "Kubernetes",
        "the chart",
        KUBERNETES,
        "kubelet",
        "kubernetes-server=1.34 kubernetes-node=1.34 kubernetes-client=1.34 etcd coredns",
    ),
)
ARM64_TOOLS = (
    Tool(
        "gcc for arm64",
        "the arm64 package",
        "aarch64-linux-gnu-gcc",
        ("gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"),
    ),
    Tool("QEMU for arm64", "its program", "qemu-aarch64-static", ("qemu-user-static",)),
    replace(
        # conda-forge has no newer standard library for arm64.
        off_the_path(
            "Rust for arm64",
            "the arm64 package",
            RUST_FOR_ARM64,
            "cargo",
            f"rust=1.94 rust-std-{ARM64}=1.94",
        ),
        has_substitute=has_arm64_target,
    ),
)
BENCH_TOOLS = (
    Tool("ZooKeeper", "the bench's peer", str(ZOOKEEPER_JAR), ("zookeeper",)),
    from_conda("Ruby", "the bench's rows with YJIT", "ruby4", "ruby=4", "bin/ruby"),
)
LEVEL_TOOLS = {
    "full": FULL_TOOLS,
    "machines": MACHINE_TOOLS,
    "before-release": ARM64_TOOLS,
    "bench": BENCH_TOOLS,
}
"""Only these levels need these tools, so CI doesn't install them."""


def missing(tools: Sequence[Tool] = TOOLS) -> list[Tool]:
    """Return the tools that aren't installed."""
    return [tool for tool in tools if not tool.is_there()]


def packages_of(tools: Sequence[Tool]) -> list[str]:
    """Return the Debian packages for these tools."""
    return [package for tool in tools for package in tool.packages]


def install_packages(packages: Sequence[str]) -> bool:
    """Install Debian packages, and return whether the installation succeeded.

    If apt-get is missing or the user isn't root, print instructions instead.
    """
    if not packages:
        return True
    command = ["apt-get", "install", "-y", "-q", "--no-install-recommends", *packages]
    if shutil.which("apt-get") is None:
        print(f"apt-get is not available; install the packages that provide {', '.join(packages)}")
        return False
    if os.geteuid() != 0:
        print(f"needs root: sudo {' '.join(command)}")
        return False
    environment = os.environ | {"DEBIAN_FRONTEND": "noninteractive"}
    steps: tuple[list[str], ...] = (["apt-get", "update", "-q"], command)
    return all(subprocess.run(step, env=environment, check=False).returncode == 0 for step in steps)


def run_command(tool: Tool, root: Path = ROOT_DIR) -> bool:
    """Run a tool's install command, and return whether it succeeded."""
    if shutil.which(tool.needs) is None:
        print(f"{tool.name} is installed with {tool.needs}, which is missing: install either")
        return False
    if subprocess.run(tool.command, cwd=root, check=False).returncode:
        return False
    if tool.executable:
        if not tool.executable.exists():
            print(f"the package of {tool.name} has no {tool.executable}")
            return False
        PROGRAMS.mkdir(parents=True, exist_ok=True)
        (PROGRAMS / tool.probe).write_text(_launcher(tool.executable))
        (PROGRAMS / tool.probe).chmod(0o755)
    return True


def main(tools: Sequence[Tool], own: Sequence[str] = (), toolchains: Sequence[str] = ()) -> int:
    """Install all missing tools, and return 1 if any are still missing afterwards.

    The programs in `own` are installed even if the system has them. Those in `toolchains` are only
    checked.
    """
    tools = [replace(tool, must_be_own=tool.probe in own) for tool in tools]
    before = missing(tools)
    for tool in before:
        print(f"missing: {tool.name} ({tool.what_for})")
    install_packages(packages_of(before))
    for tool in before:
        if tool.command:
            run_command(tool)
    still = missing(tools)
    unusable = [reason for reason in map(lacks, toolchains) if reason]
    for reason in unusable:
        print(f"install this toolchain yourself: {reason}")
    print(
        f"{len(tools) - len(still)} of {len(tools)} tools are installed"
        + (f"; still missing: {', '.join(tool.name for tool in still)}" if still else "")
    )
    return 1 if still or unusable else 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="./nox -s toolchains --")
    parser.add_argument("level", nargs="?", choices=LEVEL_TOOLS, help="add this level's tools")
    parser.add_argument(
        "--own",
        action="append",
        default=[],
        choices=[tool.probe for tool in TOOLS if tool.executable],
        metavar="PROGRAM",
        help=f"install it even if the system has it; to use it, put {PROGRAMS} first on the PATH",
    )
    options = parser.parse_args()
    sys.exit(main((*TOOLS, *LEVEL_TOOLS.get(options.level, ())), options.own, NOT_INSTALLED))
