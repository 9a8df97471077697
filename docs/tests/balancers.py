"""Puts a site's cluster behind HAProxy or nginx, as docs/load-balancers.md says."""

import re

import pytest
from hosts import Host, Site, eventually
from runbooks import Reader

from tools.builds import toolchains

PAGE = "load-balancers.md"
NODES, CLIENTS = f"{PAGE}#set-up-the-nodes", f"{PAGE}#set-up-the-clients"
ENDS_TLS = f"{PAGE}#if-the-load-balancer-ends-tls"
OWN_PORTS = f"{PAGE}#cloud-load-balancers-and-kubernetes-services"
HAPROXY, NGINX = "haproxy", "nginx"
_START = {HAPROXY: "haproxy -D -p /run/haproxy.pid -f /etc/haproxy/haproxy.cfg", NGINX: "nginx"}
_PORTS = (5225, 5235, 5245)
_FORWARD = """
listen {node}
    bind :{port}
    mode tcp
    timeout connect 1h
    timeout client 1h
    timeout server 1h
    server node {node}:5225
"""


class Balanced:
    """Three nodes, whose firewalls let only the load balancer's host reach the client port."""

    def __init__(
        self, site: Site, reader: Reader, *, ends_tls: bool = False, own_ports: bool = False
    ) -> None:
        if toolchains.missing(toolchains.FULL_TOOLS):
            pytest.skip("needs HAProxy, nginx and its stream module (./nox -s toolchains -- full)")
        self._site, self._reader, self._ends_tls = site, reader, ends_tls
        certificate, advertise = reader.blocks(NODES)
        reader.run(certificate, site.client_host)
        self.nodes = [site.add(slot) for slot in range(3)]
        self.host = site.connect()
        site.publish_names(locks=self.host)
        lines = [reader.use(advertise)] * 3
        if own_ports:
            example = reader.use(reader.blocks(OWN_PORTS)[0])
            lines = [example.replace(str(_PORTS[1]), str(port)) for port in _PORTS]
        for node, line in zip(self.nodes, lines, strict=True):
            with (node.folder / "etc/ticketing/environment").open("a") as environment:
                environment.write(line)
            if ends_tls:
                node.run(r"sed -i '/^TICKETING_TLS_\(CERT\|KEY\)=/d' /etc/ticketing/environment")
                (line,) = re.findall(r"`(TICKETING_\w+=\w+)`", reader.sections[ENDS_TLS])
                node.run(f"echo {line} >> /etc/ticketing/environment")
            self._shield(node)
        site.start(self.nodes)
        # The hosts share these folders with this computer.
        self.host.run(
            "mount -t tmpfs none /run; mount -t tmpfs none /var/log; mkdir /var/log/nginx"
        )
        # Debian's package has this folder, but each host starts with an empty /var/lib.
        self.host.run("mkdir /var/lib/haproxy")

    def _shield(self, node: Host) -> None:
        rule = f"tcp dport 5225 ip saddr != {self.host.address} counter drop"
        chain = f"chain input {{ type filter hook input priority 0; {rule}; }}"
        node.run(f"nft 'table inet shield {{ {chain}; }}'")

    def _with_tls(self, program: str, config: str) -> str:
        self._site.client_host.copy("certs", self.host)
        for_haproxy, for_nginx = self._reader.blocks(ENDS_TLS)
        if program == HAPROXY:
            self.host.run("cat certs/server.pem certs/server.key > /etc/haproxy/locks.pem")
            return re.sub(r" +bind .*\n", self._reader.use(for_haproxy), config)
        self.host.run("for end in pem key; do cp certs/server.$end /etc/nginx/locks.$end; done")
        return re.sub(r" +listen .*\n", self._reader.use(for_nginx), config)

    def _launch(self, program: str, code: int = 0) -> str:
        command = f"{_START[program]} > start.log 2>&1 || {{ cat start.log; false; }}"
        return self.host.run(command, code)

    def start(self, program: str, slip: tuple[str, str] = ("", ""), code: int = 0) -> str:
        """Start a load balancer, and give its address to the clients. Return its errors.

        `slip` is a text of the page's configuration, and what the reader writes instead.
        """
        section = f"{PAGE}#{program}"
        (config,) = map(self._reader.use, self._reader.blocks(section))
        assert slip[0] in config
        if self._ends_tls:
            config = self._with_tls(program, config)
        (file,) = re.findall(r"`/(etc/\S+)`", self._reader.sections[section])
        (self.host.folder / file).write_text(config.replace(*slip))
        (block,) = self._reader.blocks(CLIENTS)
        self._site.client_host.profile = block.splitlines()[0]
        return self._launch(program, code)

    def forward_ports(self) -> None:
        """Imitate a cloud's load balancer: one port for each node, and a dead node is kept."""
        pairs = zip(self.nodes, _PORTS, strict=True)
        config = "".join(_FORWARD.format(node=node.name, port=port) for node, port in pairs)
        (self.host.folder / "etc/haproxy/haproxy.cfg").write_text(config)
        self._launch(HAPROXY)

    def stop(self) -> None:
        """Stop the load balancer."""
        self.host.run("kill $(cat /run/*.pid); rm -f /run/*.pid")
        eventually(lambda: not self.host.run("ss -Hltn sport 5225"), "the port is free")

    def bypasses(self) -> int:
        """Return how many packets clients have sent straight to the nodes."""
        tables = "".join(node.run("nft list table inet shield") for node in self.nodes)
        return sum(map(int, re.findall(r"counter packets (\d+)", tables)))
