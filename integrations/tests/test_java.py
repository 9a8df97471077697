"""Runs two instances of an application for each adapter in clients/java/frameworks."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from pair import check_pair, toolchain

from tools.environments import ROOT

APPLICATIONS = "frameworks/tests/src/main/java/example"
JAVA = ROOT / "clients/java"


@pytest.fixture(scope="module")
def class_path(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Build a copy, because the client's own tests may be building the original."""
    variables = {**os.environ, **toolchain("java")}
    copy = tmp_path_factory.mktemp("build") / "java"
    shutil.copytree(JAVA, copy, ignore=shutil.ignore_patterns("target"))
    modules = ["-Pframeworks", "--projects=../frameworks/tests", "--also-make"]
    command = ["mvn", "-B", "-q", "-f", "all/pom.xml", *modules, "compile"]
    subprocess.run(command, cwd=copy, env=variables, check=True)
    target = copy / "frameworks/tests/target"
    return f"{target / 'classes'}{os.pathsep}{(target / 'classpath').read_text()}"


@pytest.mark.parametrize("application", ["ShedLock", "Registry", "Leader", "Boot"])
def test_two_instances(application: str, class_path: str, tmp_path: Path) -> None:
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", class_path]
    check_pair([*java, f"example.{application}Application"], tmp_path)


def test_the_adapters_install_as_the_pages_say(tmp_path: Path) -> None:
    variables = {**os.environ, **toolchain("java")}
    shutil.copytree(JAVA, tmp_path / "clients/java", ignore=shutil.ignore_patterns("target"))
    for page in ("README.md", "frameworks/spring-boot/README.md"):
        line = re.findall(r"^mvn .* install.*", (JAVA / page).read_text(), re.MULTILINE)[0]
        command = line.replace("/path/to/ticketing", str(tmp_path))
        subprocess.run(["bash", "-c", command], cwd=tmp_path, env=variables, check=True)
    assert any(tmp_path.glob("clients/java/frameworks/spring-boot/target/*.jar"))


@pytest.mark.parametrize(
    ("adapter", "application"),
    [("shedlock", "ShedLock"), ("spring-integration", "Registry"), ("spring-boot", "Boot")],
)
def test_the_page_quotes_the_application(adapter: str, application: str) -> None:
    page = (JAVA / "frameworks" / adapter / "README.md").read_text()
    source = (JAVA / APPLICATIONS / f"{application}Application.java").read_text()
    snippets = re.findall(r"^```java\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert snippets
    pom = (JAVA / "frameworks" / adapter / "pom.xml").read_text()
    named = re.findall(r"<(?:groupId|artifactId|version)>.*", page)
    assert len(named) == 3
    assert all(element in pom for element in named)
    for snippet in snippets:
        assert " ".join(snippet.split()) in " ".join(source.split())
