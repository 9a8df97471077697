"""An emulated machine, and the saved states from which a test resumes one in seconds."""

import io
import json
import shlex
import shutil
import subprocess
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tools.machines import images
from tools.machines.cache import cached, run
from tools.machines.disk import system_disk
from tools.machines.network import ADDRESSES, WAIT_S, ClientHost, Shell

_QEMU = "qemu-system-x86_64"
_HARDWARE = (
    *("-accel", "tcg", "-cpu", "qemu64", "-m", "1024", "-nodefaults", "-display", "none"),
    *("-device", "virtio-rng-pci"),
)
_KERNEL_OPTIONS = (
    "root=/dev/vda rw console=ttyS0 quiet mitigations=off systemd.ssh_auto=no"
    # On a busy computer, a boot takes longer than the kernel and systemd would wait.
    " no_timer_check systemd.service_watchdogs=no systemd.default_timeout_start_sec=1h"
    " systemd.default_device_timeout_sec=1h"
)
_DISKS = ("system.qcow2", "blank.qcow2")
"""The machine sees them as /dev/vda and /dev/vdb."""
_STATE = "saved"


def eventually(holds: Callable[[], object], what: str) -> None:
    """Wait until the condition holds, or raise AssertionError."""
    give_up_s = time.monotonic() + WAIT_S
    while not holds():
        if time.monotonic() > give_up_s:
            raise AssertionError(f"it never happened that {what}")
        time.sleep(1)


class Machine(Shell):
    """A machine whose disks are in `folder`. Scripts run as root, in root's home."""

    def __init__(self, client_host: ClientHost, name: str, folder: Path) -> None:
        self.client_host, self.name, self.folder = client_host, name, folder
        self._system = system_disk()
        self._emulator: subprocess.Popen[str] | None = None
        self._login: subprocess.Popen[bytes] | None = None
        self._socket = client_host.home / f"{name}.ssh"

    def __str__(self) -> str:
        return f"{self.name}.example"

    def _ssh(self, *words: str) -> list[str]:
        options = ("BatchMode=yes", "IdentitiesOnly=yes", "StrictHostKeyChecking=no")
        more = ("UserKnownHostsFile=/dev/null", "LogLevel=ERROR", "ConnectTimeout=30")
        return self.client_host.inside(
            *("ssh", "-F", "none", "-i", self._system / "key", "-S", self._socket),
            *(f"-o{option}" for option in (*options, *more)),
            *(f"root@{self}", *words),
        )

    def command(self, script: str) -> list[str]:
        return self._ssh(shlex.join(["bash", "-ec", script]))

    def put(self, files: Mapping[str, Path]) -> None:
        """Copy files or folders of this computer to these paths in root's home."""
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:
            for name, path in files.items():
                tar.add(path, name)
        self.run("tar --no-same-owner --touch -x", given=archive.getvalue())

    def send(self, paths: str, *others: Shell) -> None:
        """Copy files or folders to the same place in other homes."""
        command = self.command(f"tar -c {paths}")
        archive = subprocess.check_output(command, stdin=subprocess.DEVNULL, timeout=WAIT_S)
        for other in others:
            other.run("tar --touch -x", given=archive)

    def forward(self, *ports: int) -> None:
        """Let the client host reach these ports of the machine's loopback address on its own."""
        run(*self._ssh("-Oforward", *(f"-L127.0.0.1:{port}:127.0.0.1:{port}" for port in ports)))

    def power_on(self, *options: str) -> None:
        """Start the emulator with these extra options, and log in."""
        address = f"52:54:00:00:00:0{list(ADDRESSES).index(self.name)}"
        command = self.client_host.inside(
            *(_QEMU, *_HARDWARE, "-qmp", "stdio", "-serial", f"file:{self.folder / 'console'}"),
            *("-kernel", self._system / "kernel", "-initrd", self._system / "initrd"),
            *("-append", f"{_KERNEL_OPTIONS} systemd.hostname={self.name}"),
            *("-netdev", f"tap,id=cable,ifname=to-{self.name},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=cable,mac={address}"),
        )
        for disk in _DISKS:
            # A power cut kills only the emulator, so this computer needn't sync what it has got.
            command += ["-drive", f"file={self.folder / disk},if=virtio,cache=unsafe"]
        pipe = subprocess.PIPE
        self._emulator = subprocess.Popen([*command, *options], stdin=pipe, stdout=pipe, text=True)
        eventually(self._log_in, f"{self} accepts a login")

    def _log_in(self) -> bool:
        """Open the connection that all commands share, because a new one takes seconds."""
        if self._emulator is None or self._emulator.poll() is not None:
            raise RuntimeError(f"the emulator of {self} has ended; the cause is above")
        if self._login is None or self._login.poll() is not None:
            self._log_out()
            null = subprocess.DEVNULL
            self._login = subprocess.Popen(self._ssh("-MN"), stdin=null, stdout=null, stderr=null)
            return False
        return self._socket.exists()

    def _log_out(self) -> None:
        if self._login is not None:
            self._login.terminate()
            self._login.wait()
        self._login = None
        self._socket.unlink(missing_ok=True)

    def cut_power(self) -> None:
        """Stop the machine at once. It loses whatever it hasn't written to its disks."""
        if self._emulator is not None:
            self._emulator.kill()
            self._emulator.communicate()
        self._emulator = None
        self._log_out()

    def reboot(self) -> None:
        """Shut the machine down in order, and start it again."""
        assert self._emulator is not None
        self.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=1 poweroff")
        self._emulator.wait(WAIT_S)
        self.cut_power()
        self.power_on()

    def resume(self, saved: Path) -> None:
        """Continue from a copy of a saved state."""
        for disk in _DISKS:
            shutil.copyfile(saved / disk, self.folder / disk)
        self.power_on("-loadvm", _STATE)
        self.run(f"date --set @{time.time():.3f}")

    def save(self) -> None:
        """Store the machine's memory in its disks, and end the emulator."""
        assert self._emulator is not None
        self.run("sync")
        self._log_out()
        save = {"command-line": f"savevm {_STATE}"}
        requests = (
            {"execute": "qmp_capabilities"},
            {"execute": "human-monitor-command", "arguments": save},
            {"execute": "quit"},
        )
        assert self._emulator.stdin is not None
        print(*map(json.dumps, requests), file=self._emulator.stdin, flush=True)
        self._emulator.wait(WAIT_S)
        answers, _ = self._emulator.communicate()
        self._emulator = None
        if '{"return": ""}' not in answers:
            raise RuntimeError(f"the state of {self} can't be saved: {answers}")


@contextmanager
def machine_in(client_host: ClientHost, name: str, folder: Path) -> Iterator[Machine]:
    """Yield a machine that is still off, and cut its power at the end."""
    machine = Machine(client_host, name, folder)
    try:
        yield machine
    finally:
        machine.cut_power()


@contextmanager
def resumed(client_host: ClientHost, name: str, saved: Path) -> Iterator[Machine]:
    """Yield a running machine. Nothing that happens on it changes the saved state."""
    with TemporaryDirectory() as folder, machine_in(client_host, name, Path(folder)) as machine:
        machine.resume(saved)
        yield machine


def new_debian(client_host: ClientHost, name: str) -> Path:
    """Return the saved state of a machine that has just booted for the first time."""
    system = system_disk()

    def make(folder: Path) -> None:
        create = ("qemu-img", "create", "-q", "-f", "qcow2")
        run(*create, "-F", "raw", "-b", system / "disk", folder / _DISKS[0])
        run(*create, folder / _DISKS[1], "2G")
        with machine_in(client_host, name, folder) as machine:
            machine.power_on()
            machine.run("systemctl is-system-running --wait")
            machine.save()

    inputs = [str(system), run(_QEMU, "--version"), *_HARDWARE, _KERNEL_OPTIONS]
    return cached(f"machine-{name}", inputs, make)


def with_docker(client_host: ClientHost) -> Path:
    """Return the saved state of machine a, with Docker running and a stand-in for Rust."""
    debian = new_debian(client_host, "a")
    image = images.instant_rust_image()

    def make(folder: Path) -> None:
        with machine_in(client_host, "a", folder) as machine:
            machine.resume(debian)
            machine.run("systemctl enable --now docker")
            machine.run("docker load --quiet", given=image.read_bytes())
            machine.save()

    return cached("machine-docker", [str(debian), str(image)], make)
