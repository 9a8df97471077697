"""Tests that every publishing step can be repeated, with fake commands."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from ticketing_spec.own_tools import put_on_path

from tools.builds.environments import ROOT
from tools.release import recipes
from tools.release.recipes import IMAGES, RECIPES
from tools.release.version import current

VERSION = current()
BUILT = [
    "python/ticketing_client-1.whl",
    "python/ticketing_server-1.whl",
    "table/a.whl",
    "table/b.whl",
    "javascript/a.tgz",
    "ruby/a.gem",
    "csharp/a.nupkg",
    "csharp/b.nupkg",
    "images/amd64.tar",
]
UPLOADS = {
    "python": {"ticketing_client-1.whl"},
    "server": {"ticketing_server-1.whl"},
    "table": {"a.whl", "b.whl"},
    "javascript": {"version"},
    "rust": {"version"},
    "ruby": {"version"},
    "csharp": {"a.nupkg", "b.nupkg"},
    "images": {
        f"{image}:{VERSION}{arch}"
        for image in ("ticketing-server", "ticketingd")
        for arch in ("", "-amd64", "-arm64")
    },
    "downloads": {"draft", "a.zip", "SHA256SUMS", "public"},
}


@pytest.fixture(autouse=True)
def _built_packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def copy_to(folder: Path) -> None:
        shutil.copytree(ROOT / "deploy/helm", folder / "deploy/helm", dirs_exist_ok=True)
        shutil.copy(ROOT / "CHANGELOG.md", folder)

    monkeypatch.setattr(recipes, "copy_to", copy_to)
    for name in ("ROOT", "WORK", "PACKAGES"):
        monkeypatch.setattr(recipes, name, tmp_path / name)
    for name in [*BUILT, "downloads/a.zip"]:
        (file := tmp_path / "PACKAGES" / name).parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    RECIPES["downloads"].run_in_copy('cd "$OUT"; sha256sum a.zip > SHA256SUMS')


def uploads(registry: Path) -> set[str]:
    return {file.name for file in registry.iterdir()}


@pytest.fixture
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder of uploads, which the fake commands write."""
    (folder := tmp_path / "registry").mkdir()
    (commands := tmp_path / "bin").mkdir()
    for name in ("python", "npm", "cargo", "gem", "dotnet", "docker", "gh"):
        (commands / name).symlink_to(Path(__file__).with_name("fake_publisher.sh"))
    for name in ("bash", "ls", "sed", "sha256sum", "wc"):
        (commands / name).symlink_to(str(shutil.which(name)))
    variables = {"PATH": commands, "REGISTRY": folder, "CALLS": tmp_path / "calls", "FAIL_AT": 0}
    secrets = dict.fromkeys(("GH_TOKEN", "GITHUB_ACTOR", "NUGET_API_KEY"), "fake")
    for name, value in {**variables, **secrets}.items():
        monkeypatch.setenv(name, str(value))
    return folder


def test_every_recipe_that_publishes_is_tested() -> None:
    # test_central.py tests Java.
    assert {name for name in RECIPES if RECIPES[name].publish} == {*UPLOADS, "go", "java"}
    assert all(recipe.dry_run for recipe in RECIPES.values() if recipe.publish)


@pytest.mark.parametrize("late", ["", "after its effect"])
@pytest.mark.parametrize("name", UPLOADS)
def test_a_step_finishes_after_any_of_its_commands_failed(
    name: str, late: str, registry: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    recipe, calls = RECIPES[name], Path(os.environ["CALLS"])
    monkeypatch.setenv("FAIL_LATE", late)
    recipe.upload(dry_run=False)
    assert uploads(registry) == UPLOADS[name]
    # A failed look-up counts as "not published", and doesn't stop the step.
    first = 2 if recipe.published else 1
    for failing in range(first, len(calls.read_text().splitlines()) + 1):
        for file in [calls, *registry.iterdir()]:
            file.unlink()
        monkeypatch.setenv("FAIL_AT", str(failing))
        with pytest.raises(SystemExit, match="exit code 1"):
            recipe.upload(dry_run=False)
        for _ in range(2):
            recipe.upload(dry_run=False)
            assert uploads(registry) == UPLOADS[name]


@pytest.mark.parametrize("name", UPLOADS)
def test_a_dry_run_uploads_nothing(name: str, registry: Path) -> None:
    RECIPES[name].upload(dry_run=True)
    assert uploads(registry) == set()


def test_the_tags_for_go_can_be_pushed_twice_but_never_move(tmp_path: Path) -> None:
    def git(*words: str) -> str:
        author = ("-c", "user.name=a", "-c", "user.email=a@a.invalid", "-c", "commit.gpgsign=false")
        return subprocess.check_output(["git", *author, *words], cwd=tmp_path, text=True)

    git("init", "--quiet", "--bare", "origin")
    git("clone", "--quiet", "origin", "ROOT")
    git("-C", "ROOT", "commit", "--allow-empty", "--message=released")
    RECIPES["go"].upload(dry_run=True)
    assert git("-C", "origin", "tag") == ""
    for _ in range(2):
        RECIPES["go"].upload(dry_run=False)
    tags = [f"clients/go/gocronlock/v{VERSION}", f"clients/go/v{VERSION}"]
    assert git("-C", "origin", "tag").split() == tags
    git("-C", "ROOT", "commit", "--allow-empty", "--message=later")
    for dry_run in (True, False):
        with pytest.raises(SystemExit):
            RECIPES["go"].upload(dry_run=dry_run)


def test_the_packaged_chart_pulls_the_image_of_its_version() -> None:
    put_on_path()
    if not shutil.which("helm"):
        pytest.skip("helm is missing, which `./nox -s toolchains` installs")
    downloads = RECIPES["downloads"]
    downloads.make()
    chart = downloads.out / f"ticketing-{VERSION}.tgz"
    values = f"image.repository={IMAGES}/ticketingd,secrets.existing=ours,tls.existing=ours"
    rendered = subprocess.check_output(["helm", "template", chart, "--set", values], text=True)
    images = [line.split()[-1] for line in rendered.splitlines() if " image: " in line]
    assert images == [f"{IMAGES}/ticketingd:{VERSION}"]
    listed = set((downloads.out / "SHA256SUMS").read_text().split()[1::2])
    assert listed == {chart.name, *(Path(name).name for name in BUILT)} - {"amd64.tar"}
