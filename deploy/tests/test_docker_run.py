"""Runs the server that the `docker run` command on the page Install would start."""

import re
from pathlib import Path

from containers import (
    DEPLOY,
    TICKETINGD,
    Container,
    expect_lock,
    image_command,
    image_environment,
    loopback_addresses,
    running,
)


def test_the_command_gives_the_image_all_that_it_needs(tmp_path: Path) -> None:
    page = (DEPLOY.parent / "docs/install.md").read_text("utf-8").replace("\\\n", "")
    (command,) = re.findall(r"(?m)^docker run .*", page)
    assert f"Dockerfile.{TICKETINGD} --tag {command.split()[-1]} " in page
    (volume,) = re.findall(r"--volume \w+:(\S+)", command)
    secret = "0123456789abcdef" * 4
    given = {name: value or secret for name, value in re.findall(r"--env (\w+)=?(\S*)", command)}
    assert "--restart unless-stopped" in command
    (address,) = loopback_addresses(1)
    container = Container(
        "ticketing",
        address,
        image_command(TICKETINGD),
        image_environment(TICKETINGD) | given | {"TICKETING_RESTART_GRACE": "1s"},
        {volume: str(tmp_path)},
        tmp_path / "log",
    )
    assert container.refusal() == ""
    hosts, ports = zip(*re.findall(r"--publish (\S+):\d+:(\d+)", command), strict=True)
    assert hosts == ("127.0.0.1",) * command.count("--publish"), "plain text stays on the host"
    with running([container]):
        expect_lock(f"ticketing://{address}:{ports[0]}", secret)
        assert container.admin("snapshot", "-")
    assert (tmp_path / "data").is_dir()
