"""Pastes the Deploy page's steps for systemd on a machine."""

import shutil
from urllib.parse import urlencode

from manual import Client, copy_package
from playwright.sync_api import sync_playwright

from tools.builds.environments import ROOT
from tools.machines.machine import Machine
from tools.machines.network import ClientHost


def blocks_for(answers: dict[str, str]) -> dict[str, str]:
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(f"{(ROOT / 'docs/deploy/form.html').as_uri()}#{urlencode(answers)}", timeout=0)
        page.wait_for_selector("[data-block=install-root]", timeout=0)
        found = page.locator("[data-block]").all()
        return {block.get_attribute("data-block"): block.text_content() for block in found}


def test_the_steps_for_systemd_use_the_package(machine: Machine, client_host: ClientHost) -> None:
    answers = {"server": "ticketingd", "platform": "systemd", "host-0": str(machine)}
    blocks = blocks_for(answers | {"data": "/srv/our locks", "restart-grace": "1s"})
    assert "deploy/package/build ." in blocks["install"]
    copy_package(machine)
    machine.run(blocks["install-root"])
    machine.run(blocks["secrets"])
    machine.run("cat > ticketing.env", given=blocks["environment-0"].encode())
    machine.run("cat > local.conf", given=blocks["unit"].encode())
    machine.run(blocks["start"])
    machine.send("secrets/secret secrets/ca.pem", client_host)
    assert "took and released" in Client(client_host, blocks["client"]).check()
    machine.run("test -s '/srv/our locks/identity'; systemctl start ticketing-backup")
    assert machine.run("systemctl show --value --property MemoryMax ticketing") == str(1 << 30)
