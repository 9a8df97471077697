"""The disk from which every machine starts: Debian with systemd, without Python or Rust."""

import shutil
from pathlib import Path

from tools.machines.cache import cached, run
from tools.machines.debian import root_folder
from tools.machines.network import ADDRESSES, HOSTS

_PACKAGES = (
    *("systemd-sysv", "udev", "dbus", "kmod", "linux-image-cloud-amd64", "tiny-initramfs"),
    *("openssh-server", "iproute2", "procps", "e2fsprogs", "curl", "openssl"),
    # Many servers have these two, and each can get in the way of the package.
    *("libnss-myhostname", "needrestart"),
    *("docker.io", "docker-cli", "docker-buildx", "docker-compose", "apparmor"),
    # Docker brings containerd along, which Kubernetes uses too.
    "containernetworking-plugins",
)
_FILES = {
    "etc/hosts": HOSTS,
    "etc/resolv.conf": "",
    "etc/fstab": "/dev/vda / ext4 defaults 0 1\n",
    "etc/ssh/sshd_config.d/tests.conf": "UsePAM no\n",
    "etc/needrestart/conf.d/tests.conf": "$nrconf{kernelhints} = 0; $nrconf{ucodehints} = 0;\n",
    **{
        f"etc/systemd/network/{name}.network": f"[Match]\nHost={name}\nDriver=virtio_net\n"
        f"[Network]\nAddress={address}/24\nLinkLocalAddressing=no\n"
        for name, address in ADDRESSES.items()
    },
}
_CONFIGURE = """
    rm -f /etc/hostname
    usermod --password '*' root
    systemctl --quiet enable systemd-networkd
    systemctl --quiet disable docker.service docker.socket containerd.service apparmor.service
    systemctl --quiet mask getty.target ldconfig.service e2scrub_reap.service e2scrub_all.timer \\
        apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer
    mktirfs -m no -M no --include-modules=virtio_pci,virtio_blk,ext4 -o /initrd "$(ls /lib/modules)"
"""


def system_disk() -> Path:
    """Return a folder with the files `disk`, `kernel`, `initrd`, and `key` for root's login."""
    debian = root_folder("debian", "minbase", _PACKAGES)

    def make(folder: Path) -> None:
        root = folder / "root"
        run("cp", "--archive", debian, root)
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "tests", "-f", folder / "key")
        key = {"root/.ssh/authorized_keys": (folder / "key.pub").read_text()}
        for name, text in (_FILES | key).items():
            (root / name).parent.mkdir(exist_ok=True)
            # A link could lead out of the root folder.
            (root / name).unlink(missing_ok=True)
            (root / name).write_text(text)
        inside = ("unshare", "--mount-proc", f"--root={root}")
        run("env", "-i", "PATH=/usr/sbin:/usr/bin", *inside, "sh", "-ec", _CONFIGURE)
        (root / "initrd").rename(folder / "initrd")
        next(root.glob("boot/vmlinuz-*")).rename(folder / "kernel")
        run("mke2fs", "-q", "-t", "ext4", "-d", root, folder / "disk", "6G")
        shutil.rmtree(root)

    return cached("disk", [str(debian), repr(_FILES), _CONFIGURE], make)
