"""Uses the packed JavaScript client with Jest, Vitest and a minifying bundler."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from builds import Builds, shell
from node_apps import install_client
from pair import PATIENCE_S, toolchain
from ticketing_server.testing import ServerProcess

pytestmark = pytest.mark.xdist_group("node-tools")
# `tools` is `jest` or `vi`.
SUITE = """
test("the client works under fake timers, and after them", async () => {
  const client = await ticketing.connect();
  tools.useFakeTimers();
  const ticket = await client.acquire(Buffer.from(`${process.pid}`));
  tools.advanceTimersByTime(3_600_000);
  expect(ticket.isLost).toBe(false);
  const released = ticket.release();
  tools.useRealTimers();
  await released;
  await client.close();
});

test("a loss that one of Node's functions reports is a LostError", async () => {
  const client = new ticketing.FakeClient();
  const block = client.withTicket("k", ({ signal }) => {
    client.lose("k");
    return sleep(1, undefined, { signal });
  });
  await expect(block).rejects.toBeInstanceOf(ticketing.LostError);
});
"""
JEST = """\
const { setTimeout: sleep } = require("node:timers/promises");
const tools = jest;
tools.useFakeTimers();
const ticketing = require("ticketing-client");
tools.useRealTimers();
"""
VITEST = """\
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test, vi as tools } from "vitest";
tools.useFakeTimers();
const ticketing = await import("ticketing-client");
tools.useRealTimers();
"""
BUNDLED = """\
import { connect, HeldError } from "ticketing-client";
const required = require("ticketing-client");

connect().then(async (client) => {
  const again = () => client.acquire("bundled", { waitTimeoutMs: 0 });
  const error = await client.withTicket("bundled", again).catch((error) => error);
  console.log(error.name, error instanceof HeldError, error instanceof required.HeldError);
  await client.close();
});
"""


@pytest.fixture(scope="module")
def project(builds: Builds, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = install_client(builds, tmp_path_factory.mktemp("tools"))
    shell("javascript", "npm install --no-audit --no-fund jest@30 vitest@5 esbuild@0.28", folder)
    return folder


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with ServerProcess() as server:
        yield server.url


def run(command: str, project: Path, url: str) -> str:
    variables = {**os.environ, **toolchain("javascript"), "TICKETING_URL": url}
    return subprocess.check_output(
        command.split(), cwd=project, env=variables, text=True, timeout=PATIENCE_S
    )


def test_jest(project: Path, url: str) -> None:
    (project / "jest.test.js").write_text(JEST + SUITE, "utf-8")
    run(f"npx jest jest.test.js --testTimeout={PATIENCE_S * 250:.0f}", project, url)


def test_vitest(project: Path, url: str) -> None:
    (project / "vitest.test.mjs").write_text(VITEST + SUITE, "utf-8")
    run(f"npx vitest run vitest.test.mjs --testTimeout={PATIENCE_S * 250:.0f}", project, url)


@pytest.mark.parametrize(("kind", "bundle"), [("esm", "bundle.mjs"), ("cjs", "bundle.cjs")])
def test_minified_bundle(project: Path, url: str, kind: str, bundle: str) -> None:
    (project / "bundled.js").write_text(BUNDLED, "utf-8")
    options = f"--bundle --minify --platform=node --format={kind} --outfile={bundle}"
    run(f"npx esbuild bundled.js {options}", project, url)
    assert run(f"node {bundle}", project, url) == "HeldError true true\n"
