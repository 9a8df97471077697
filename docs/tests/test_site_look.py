"""Checks that the console, which ships its own files, looks like the site."""

import re

from tools.site.markdown import read

CONSOLE = "server/src/ticketing_server/web/console"


def test_the_console_has_the_logo_of_the_site() -> None:
    assert read(f"{CONSOLE}/icon.svg") == read("docs/theme/assets/logo.svg")


def test_the_console_has_the_colours_of_the_site() -> None:
    light, dark = re.findall(r"--main: (#\w+);", read("docs/theme/assets/site.css"))
    assert f"--accent: light-dark({light}, {dark});" in read(f"{CONSOLE}/console.css")
