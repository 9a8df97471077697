"""Turns the repository's Markdown into the site's pages.

A page keeps its path. The site adds what a code host can't show: the clients' sections in tabs,
and a page for each file that a link leads to.
"""

import posixpath
import re
import textwrap
from collections.abc import Mapping

from tools.builds.environments import ROOT
from tools.site import markdown
from tools.site.markdown import read, repository_files

HIGHLIGHT_MAX_CHARACTERS = 20_000
_TABS = re.compile(r"^<!-- each client: (.+) -->(?:\n.+)*$", re.MULTILINE)


class Pages:
    """The text of every page. `clients` maps the name of each tab to a client's README."""

    def __init__(self, clients: Mapping[str, str]) -> None:
        self.texts: dict[str, str] = {}
        self._clients = clients
        for name in repository_files("*.md"):
            self.texts[name] = self._with_tabs(name, self._converted(read(name), name, name))
        self.texts["README.md"] = _with_hero(self.texts["README.md"])

    def _converted(self, text: str, source: str, page: str) -> str:
        """Return text from the file `source` as it must be written on `page`."""
        text = text.replace("```rust,no_run", "```rust")
        return markdown.with_targets(text, lambda target: self._link(target, source, page))

    def _link(self, target: str, source: str, page: str) -> str:
        found = markdown.resolve(source, target)
        if found is None:
            return target
        name, anchor = found
        if not name.endswith((".md", ".svg", ".webp")):
            name, anchor = self._file_page(name), ""
        path = posixpath.relpath(name, posixpath.dirname(page) or ".")
        return f"{path}#{anchor}" if anchor else path

    def _file_page(self, name: str) -> str:
        """Add a page that shows a file or lists a folder, and return its name."""
        page = f"files/{name.replace('/', '--').lstrip('.')}.md"
        if page in self.texts:
            return page
        if (ROOT / name).is_dir():
            body = "\n".join(
                f"- [`{posixpath.relpath(file, name)}`]({self._link(file, '', page)})"
                for file in repository_files(name, ":!*/tests/*")
            )
        else:
            code = read(name)
            is_short = len(code) <= HIGHLIGHT_MAX_CHARACTERS
            language = posixpath.splitext(name)[1][1:] if is_short else ""
            body = f"``````{language}\n{code}\n``````"
        head = "---\nsearch: {exclude: true}\nhide: [navigation, toc]\n---"
        self.texts[page] = f"{head}\n# {name}\n\n{body}\n"
        return page

    def _with_tabs(self, page: str, text: str) -> str:
        """Replace each `<!-- each client: TITLE -->` with that section of every client's README.

        The paragraph below the comment goes too. It links to those sections, for plain Markdown.
        """

        def tab(language: str, readme: str, title: str) -> str:
            body = markdown.section(read(readme), title).partition("\n### ")[0]
            body = re.sub(r"^<!--.*-->\n", "", body, flags=re.MULTILINE)
            body = self._converted(body, readme, page)
            return f'=== "{language}"\n{textwrap.indent(body, "    ")}'

        def tabs(marker: re.Match[str]) -> str:
            return "\n".join(tab(*client, marker[1]) for client in self._clients.items())

        return _TABS.sub(tabs, text)


def _with_hero(text: str) -> str:
    """Mark the main page's introduction for the style sheet, and hide the side bars."""
    introduction, heading, rest = text.partition("\n## ")
    words, _, example = introduction.partition("```python")
    program, _, links = example.partition("```")
    buttons = links.replace(") · [", ") [")
    hero = f"<div markdown>\n\n{words}{buttons}\n</div>\n\n```python{program}```\n"
    head = "---\nhide: [navigation, toc]\n---"
    return f'{head}\n<div class="hero" markdown>\n{hero}\n</div>\n{heading}{rest}'
