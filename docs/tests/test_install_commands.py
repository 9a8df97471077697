"""Tests that no page or message tells users to install the project's packages from elsewhere.

Neither the repository nor the packages are published, so anyone could register their names. Only a
package's own page, as it is built for its registry, may name that registry.
"""

import re
import subprocess
import tomllib
from pathlib import Path

import pytest
import yaml
from ticketing_server.settings.table import BY_NAME

from tools.release.recipes import IMAGES
from tools.release.source import FROM_REGISTRY, REPOSITORY, with_registry_install
from tools.testing.code_blocks import code_blocks

ROOT = Path(__file__).resolve().parents[2]
FROM_A_REGISTRY = re.compile(
    r"(?:(?:pipx?|npm|gem|cargo) install|(?:cargo|bundle) add|dotnet add package)(?: -[\w-]+)*"
    r"""\s+['"]?ticketing[\w.-]*+(?:\[[\w,]*\])?+(?!/| @ )""",
    re.IGNORECASE,
)
ADDRESS = re.escape(REPOSITORY.removeprefix("https://"))
FROM_THE_ADDRESS = re.compile(
    rf"(?<!runbook_url: )https?://{ADDRESS}|git@{ADDRESS.replace('/', ':', 1)}"
    rf"|\bgo (?:get|install|run)\b.*{ADDRESS}|{re.escape(IMAGES)}"
    # Without a registry in its name, an image comes from Docker Hub.
    r"|docker (?:pull|run)(?!.*--pull never).* ticketing(?:-server|d):"
)


@pytest.mark.parametrize(
    ("command", "is_found"),
    [
        ("pip install --upgrade 'ticketing-server[admin]'", True),
        ("dotnet add package Ticketing.Client", True),
        ("pip install ticketing/server", False),
        ('pip install "ticketing-server[admin] @ git+https://example.com/t"', False),
        ("npm install ./ticketing-client-0.1.0.tgz", False),
    ],
)
def test_an_install_from_a_registry_is_detected_but_not_one_from_a_path(
    command: str, is_found: bool
) -> None:
    assert bool(FROM_A_REGISTRY.search(command)) == is_found


@pytest.mark.parametrize(
    ("command", "is_found"),
    [
        (f"git clone {REPOSITORY}", True),
        (f'pip install "git+{REPOSITORY}#subdirectory=server"', True),
        (f"go get {REPOSITORY.removeprefix('https://')}/clients/go@main", True),
        (f"image: {IMAGES}/ticketingd:1.2.3", True),
        ("docker run --rm ticketing-server:1.2.3", True),
        ("docker run --pull never ticketing-server:1.2.3", False),
        (f"go mod edit -replace {REPOSITORY.removeprefix('https://')}/clients/go=../a", False),
    ],
)
def test_a_fetch_from_the_repository_is_detected_but_not_a_mention(
    command: str, is_found: bool
) -> None:
    assert bool(FROM_THE_ADDRESS.search(command)) == is_found


@pytest.mark.parametrize("pattern", [FROM_A_REGISTRY, FROM_THE_ADDRESS], ids=["name", "address"])
def test_nothing_installs_what_is_unpublished(pattern: re.Pattern[str]) -> None:
    pages = ["*.md", "docs/deploy/*", "deploy/*", "server/src/*.py", "clients/python/src/*.py"]
    command = ["git", "ls-files", "--", *pages, ":!*/tests/*"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    texts = {name: (ROOT / name).read_text("utf-8").replace("\\\n", "") for name in listed}
    assert "README.md" in texts
    # After this line of nuget.config, NuGet takes our package only from the user's own folder.
    mapping = '<packageSource key="vendor"><package pattern="Ticketing.*" /></packageSource>'
    before, _, after = texts["clients/csharp/README.md"].partition(mapping)
    texts["clients/csharp/README.md"] = before + after.replace("dotnet add package", "", 1)
    assert [name for name, text in texts.items() if pattern.search(text)] == []


def test_no_python_package_asks_a_registry_for_another_of_ours() -> None:
    listed = subprocess.check_output(["git", "ls-files", "*pyproject.toml"], cwd=ROOT, text=True)
    assert "server/pyproject.toml" in listed.splitlines()
    for name in listed.splitlines():
        project = tomllib.loads((ROOT / name).read_text("utf-8")).get("project", {})
        groups = [
            project.get("dependencies", []),
            *project.get("optional-dependencies", {}).values(),
        ]
        ours = [each for group in groups for each in group if each.lower().startswith("ticketing")]
        assert ours == [], name


def test_git_ignores_the_secrets_and_data_that_pages_and_hints_write() -> None:
    written = ["secret", "new-secret", "old-cluster-secret", "secrets/admin-secret", "node.tar"]
    written += ["backup.snap", "backup.snap.gz", "deploy/backup.snap", "certs/ca.key"]
    names = ("secret-file", "cluster-secret-file", "admin-secret-file", "http-token-file")
    written += [BY_NAME[name].example for name in names]
    written.append(f"{BY_NAME['data-dir'].example}/identity")
    command = ["git", "check-ignore", *written]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout.splitlines() == written


def test_compose_pulls_no_image() -> None:
    files = [yaml.safe_load(path.read_text()) for path in ROOT.glob("deploy/compose*.yaml")]
    named = [each for file in files for each in file["services"].values() if "image" in each]
    assert {each.get("pull_policy") for each in named} == {"never"}


@pytest.mark.parametrize("name", FROM_REGISTRY)
def test_a_packaged_page_installs_from_its_registry(name: str) -> None:
    page = with_registry_install((ROOT / name).read_text("utf-8"), name)
    install = code_blocks(page, "sh")[0]
    assert FROM_A_REGISTRY.search(install)
    assert "clone" not in page.partition(install)[0] + install


def test_a_packaged_page_without_the_marks_is_refused() -> None:
    with pytest.raises(SystemExit, match="from the clone"):
        with_registry_install("# A page\n", "server/README.md")


def test_no_page_has_a_placeholder_for_the_repository() -> None:
    placeholders = "GIT_URL|HOST/PATH|/path/to/ticketing|<this repository>"
    command = ["git", "grep", "-nE", placeholders, "--", "*.md", "docs/deploy"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (found.returncode, found.stdout) == (1, "")
