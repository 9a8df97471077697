"""Builds each language's API reference with that language's own tool."""

import os
import shutil
import subprocess
import sys
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from tools.builds.environments import ROOT


@dataclass(frozen=True)
class Reference:
    """How to build one reference. `script` runs in the client's folder and writes to `$OUT`."""

    language: str
    tool: str
    folder: str
    needs: str
    script: str
    start: str = "index.html"


_DOXYGEN = (
    """printf '%s\\n' "OUTPUT_DIRECTORY=\\"$OUT\\"" HTML_OUTPUT=. GENERATE_LATEX=NO HAVE_DOT=NO"""
)
REFERENCES = {
    "python": Reference(
        "Python",
        "pdoc",
        "clients/python",
        sys.executable,
        '"$PYTHON" -m pdoc -o "$OUT" ticketing ticketing.otel ticketing.testing'
        " ticketing_server.testing",
    ),
    "js": Reference(
        "JavaScript",
        "TypeDoc",
        "clients/js",
        "npm",
        "test -d node_modules || npm install --silent\n"
        # TypeDoc 0.28 doesn't support TypeScript 7.
        'npx --yes --package typedoc@0.28 --package typescript@6.0 typedoc --out "$OUT"'
        " --readme none --disableSources --logLevel Error src/index.ts",
    ),
    "go": Reference(
        "Go", "go doc", "clients/go", "go", 'go doc -all . > "$OUT/index.txt"', "index.txt"
    ),
    "rust": Reference(
        "Rust",
        "rustdoc",
        "clients/rust",
        "cargo",
        'cargo doc --quiet --no-deps --features tls --target-dir target\ncp -R target/doc/. "$OUT"',
        "ticketing/index.html",
    ),
    "ruby": Reference("Ruby", "YARD", "clients/ruby", "yard", 'yard doc -q --output-dir "$OUT"'),
    "c": Reference(
        "C and C++",
        "Doxygen",
        ".",
        "doxygen",
        f"(cat clients/c/Doxyfile; {_DOXYGEN}) | doxygen -",
        "files.html",
    ),
    "java": Reference(
        "Java",
        "Javadoc",
        "clients/java",
        "javadoc",
        'javadoc -quiet -Xdoclint:none -encoding UTF-8 -d "$OUT"'
        " $(find src/main/java -name module-info.java) -sourcepath src/main/java"
        " io.github.ticketingproject io.github.ticketingproject.testing",
    ),
    "kotlin": Reference(
        "Kotlin",
        "Dokka",
        "clients/java",
        "mvn",
        "mvn -q install -DskipTests\n"
        "mvn -q -f kotlin/pom.xml -Prelease dokka:dokka\n"
        'cp -R kotlin/target/dokka/. "$OUT"',
    ),
    "csharp": Reference(
        "C#",
        "Doxygen",
        "clients/csharp",
        "doxygen",
        f"{_DOXYGEN} PROJECT_NAME=Ticketing.Client 'INPUT=src src/Testing' QUIET=YES"
        " WARNINGS=NO WARN_IF_UNDOCUMENTED=NO | doxygen -",
        "annotated.html",
    ),
}


def installed(names: Collection[str]) -> Iterator[str]:
    """Yield those of `names` whose tool is installed, and say which are left out."""
    for name in names:
        if shutil.which(REFERENCES[name].needs):
            yield name
        else:
            print(f"no API reference for {name}, because {REFERENCES[name].needs} is missing")


def build(name: str, site: Path) -> bool:
    """Build one reference into the site, and return whether that succeeded."""
    reference, out = REFERENCES[name], site / "api" / name
    out.mkdir(parents=True)
    variables = {**os.environ, "OUT": str(out), "PYTHON": sys.executable}
    command = ["sh", "-ec", reference.script]
    return subprocess.call(command, cwd=ROOT / reference.folder, env=variables) == 0


def index(built: Collection[str]) -> str:
    """Return the page that links to the references."""
    lines = ["# API references", "", "| language | reference |", "| --- | --- |"]
    for name, reference in REFERENCES.items():
        link = f'<a href="../api/{name}/{reference.start}">{reference.tool}</a>'
        advice = f"not in this build; `./nox -s docs -- --api {name}` adds it with {reference.tool}"
        lines.append(f"| {reference.language} | {link if name in built else advice} |")
    return "\n".join(lines)
