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


@pytest.mark.parametrize(
    ("adapter", "application"),
    [("shedlock", "ShedLock"), ("spring-integration", "Registry"), ("spring-boot", "Boot")],
)
def test_the_page_quotes_the_application(adapter: str, application: str) -> None:
    page = (JAVA / "frameworks" / adapter / "README.md").read_text()
    source = (JAVA / APPLICATIONS / f"{application}Application.java").read_text()
    snippets = re.findall(r"^```java\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    assert snippets
    for snippet in snippets:
        assert " ".join(snippet.split()) in " ".join(source.split())
