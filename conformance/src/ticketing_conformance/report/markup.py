"""The style and the building blocks of the HTML pages, which load no other file."""

import re
from collections.abc import Sequence
from html import escape

PAGE_START = '<!doctype html><html lang="en"><meta charset="utf-8"><title>'
_STYLE = """
:root { color-scheme: light dark; --line: #8884; --quiet: #59636e;
  --passed: #1a7f37; --failed: #c4222e; --missing: #855a00 }
@media (prefers-color-scheme: dark) {
  :root { --quiet: #9aa4af; --passed: #4ac26b; --failed: #ff8182; --missing: #e3b341 } }
body { font: 15px/1.45 system-ui, sans-serif; margin: 1.5rem auto 4rem; max-width: 72rem;
  padding: 0 1rem }
h1 { font-size: 1.3rem; overflow-wrap: anywhere }
h2 { font-size: 1.2rem; margin: 2rem 0 .5rem }
h3 { font-size: 1rem; margin: 1.5rem 0 .25rem }
p { margin: .5rem 0 }
p, li, summary { overflow-wrap: anywhere }
code, pre { font: 13px/1.4 ui-monospace, monospace }
pre { background: #8881; padding: .8rem; white-space: pre-wrap; overflow-wrap: anywhere }
small, .quiet { color: var(--quiet) }
.scroll { overflow-x: auto; margin: .75rem 0 }
table { border-collapse: collapse; width: 100% }
td, th { border-bottom: 1px solid var(--line); padding: .3rem .6rem; text-align: left;
  vertical-align: top }
td a { color: inherit }
.results { width: auto; min-width: 45% }
.results td, .results th + th, .bytes td + td, .bytes th + th { text-align: right }
.results td[colspan] { text-align: left }
@media (width < 56rem) {
  .results tr { display: grid; grid-template-columns: repeat(auto-fill, minmax(6.5rem, 1fr));
    border-bottom: 1px solid var(--line); padding: .4rem 0 }
  table.results { width: 100% }
  table.results :is(td, th) { border: 0; padding: .1rem .2rem; text-align: left }
  .results th, .results td[colspan] { grid-column: 1 / -1 }
  .results th + th { display: none } }
.bytes td { padding-block: .1rem }
.bytes :is(td, th) { padding-inline: .4rem }
.bytes td:first-child { overflow-wrap: anywhere; min-width: 12rem }
.bytes :is(td, th):nth-child(n+4) { text-align: center }
.stream { table-layout: fixed }
.stream td { overflow-wrap: anywhere }
.stream th:first-child { width: 3rem }
.stream th:nth-child(even) { width: min(12rem, 30vw) }
@media (width < 56rem) {
  :is(.bytes, .stream) tr { display: flex; flex-wrap: wrap; gap: .1rem .8rem; padding: .5rem 0;
    border-bottom: 1px solid var(--line) }
  :is(.bytes, .stream) tr:first-child, .stream td:empty { display: none }
  :is(.bytes, .stream) td { border: 0; padding: 0 }
  td[data-label]::before { content: attr(data-label) " "; color: var(--quiet) }
  .bytes td:first-child { width: 100%; font-weight: 600 }
  .bytes td:nth-child(3) { width: calc(100% - 8rem); text-align: left }
  .stream tr { gap: 0 }
  .stream td { width: 100%; padding: .15rem .3rem }
  .stream td::before { font-weight: 600 } }
.requirements td { overflow-wrap: anywhere }
@media (width >= 64rem) {
  .requirements td:nth-child(3) { width: 35% }
  .requirements td:nth-child(-n+2) { overflow-wrap: normal; white-space: nowrap; width: 0 } }
@media (width < 64rem) {
  .requirements tr { display: block; border-bottom: 1px solid var(--line); padding: .5rem 0 }
  .requirements td { display: block; border: 0; padding: .1rem .3rem }
  .requirements tr:first-child, .requirements td:empty { display: none }
  .requirements td:nth-child(2), .requirements td:nth-child(4) { color: var(--quiet) }
  .requirements td:nth-child(4)::before { content: "Tests that passed: " }
  .requirements td:nth-child(5)::before { content: "Tests that failed: " } }
.passed { color: var(--passed) }
.failed { color: var(--failed); font-weight: 600 }
.missing { color: var(--missing); font-weight: 600 }
td.failed, .differs, .fields > .differs { background: #e5303a26 }
td.missing { background: #e3b34133 }
.verdict { border-left: 6px solid; border-radius: 4px; padding: .8rem 1.2rem; font-weight: 400;
  background: color-mix(in srgb, currentColor 8%, transparent) }
.verdict h2 { font-size: 1.45rem; margin: 0 0 .4rem; overflow-wrap: anywhere }
.verdict p { margin: .15rem 0 }
.verdict p:not([class]) { color: CanvasText }
.diagram td:first-child { width: 7rem; padding-top: .55rem }
.fields { display: flex; flex-wrap: wrap; gap: .3rem }
.fields > div { background: #8882; border-radius: 4px; padding: .25rem .5rem }
.fields > .differs { outline: 2px solid var(--failed) }
.fields small { display: block }
details { margin: .4rem 0 }
details details { margin-left: 1.2rem }
summary { cursor: pointer }
"""


def page(title: str, body: str) -> str:
    """Return a whole page. The title is plain text, and the body is HTML."""
    return (
        f"{PAGE_START}{escape(title)}</title>"
        '<meta name="viewport" content="width=device-width,initial-scale=1">'
        f'<link rel="icon" href="data:,"><style>{_STYLE}</style>'
        f"<h1>{escape(title)}</h1>{body}</html>\n"
    )


def prose(text: str) -> str:
    """Return plain text as HTML, in which the parts between backticks are code."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


def element(tag: str, html: str, kind: str = "") -> str:
    """Return an element with this HTML in it, and with `kind` as its class."""
    return f'<{tag} class="{kind}">{html}</{tag}>' if kind else f"<{tag}>{html}</{tag}>"


def cell(html: str, kind: str = "", *, label: str = "") -> str:
    """Return a table's cell. On a narrow screen, `label` replaces the column's heading."""
    if label:
        return f'<td class="{kind}" data-label="{escape(label)}">{html}</td>'
    return element("td", html, kind)


def table(head: Sequence[str], rows: Sequence[Sequence[str]], kind: str = "") -> str:
    """Return a table. The cells must already be HTML, but the headings are plain text."""
    top = [[element("th", escape(text)) for text in head]] if head else []
    lines = "".join(element("tr", "".join(cells)) for cells in (*top, *rows))
    return element("div", element("table", lines, kind), "scroll")


def bullets(items: Sequence[str]) -> str:
    """Return a list of these pieces of HTML."""
    return element("ul", "".join(element("li", item) for item in items))


def folded(summary: str, html: str, *, is_open: bool = False) -> str:
    """Return HTML that a click on its summary shows or hides. The summary is plain text."""
    start = "<details open>" if is_open else "<details>"
    return f"{start}<summary>{prose(summary)}</summary>{html}</details>"
