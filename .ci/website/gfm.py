"""Makes the generator read Markdown as GitHub does.

Zensical uses Python-Markdown, which differs from GitHub in nested lists, code in lists, tables and anchors. This extension
renders each block with markdown-it instead, and leaves only the headings to Python-Markdown, for the table of contents.
"""

import re
from collections.abc import Iterator, Sequence
from html import escape
from typing import Any

from markdown import Extension, Markdown
from markdown.preprocessors import Preprocessor
from markdown_it import MarkdownIt
from markdown_it.token import Token
from pygments import highlight
from pygments.formatters import HtmlFormatter
from pygments.lexers import get_lexer_by_name
from pygments.util import ClassNotFound


def render_fence(_renderer: Any, tokens: Sequence[Token], index: int, _options: Any, _env: Any) -> str:
    code = tokens[index].content
    language = tokens[index].info.strip().partition(" ")[0]
    if language == "mermaid":
        # Not the class "mermaid", for which the theme loads Mermaid from another host. See assets/diagrams.js.
        return f'<div class="diagram" data-search-exclude><pre>{escape(code)}</pre></div>\n'
    try:
        html = highlight(code, get_lexer_by_name(language), HtmlFormatter(nowrap=True))
    except ClassNotFound:
        html = escape(code)
    return f'<div class="highlight"><pre><code>{html}</code></pre></div>\n'


FINDING_CELL = re.compile(r'<tr>\s*<td>(?:<a [^>]*></a>)?(MG\d{4})</td>')
PARSER = MarkdownIt("commonmark").enable(["table", "strikethrough"])
PARSER.add_render_rule("fence", render_fence)


def plain_text(tokens: Sequence[Token]) -> str:
    return "".join(token.content for token in tokens if token.type in ("text", "code_inline"))


def anchor(title: str, taken: set[str]) -> str:
    """GitHub's anchor for a heading, which is added to `taken`."""
    base = name = re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-")
    repeats = 0
    while name in taken:
        repeats += 1
        name = f"{base}-{repeats}"
    taken.add(name)
    return name


def blocks(tokens: list[Token]) -> Iterator[list[Token]]:
    """The tokens of each top-level block."""
    start = 0
    for end, token in enumerate(tokens, 1):
        if token.level == 0 and token.nesting <= 0:
            yield tokens[start:end]
            start = end


def index_finding_codes(html: str) -> str:
    """Makes a heading of each finding code that begins a table row. Search ranks headings first, so a code finds its remedy."""
    return FINDING_CELL.sub(lambda cell: f'<tr><td><h6 id="{cell[1].lower()}">{cell[1]}</h6></td>', html)


class RenderBlocks(Preprocessor):
    def run(self, lines: list[str]) -> list[str]:
        result = []
        anchors: set[str] = set()
        for block in blocks(PARSER.parse("\n".join(lines))):
            if block[0].type == "heading_open":
                name = anchor(plain_text(block[1].children or []), anchors)
                result += [f"{'#' * int(block[0].tag[1])} {self.stash(block[1:2])} {{#{name}}}", ""]
            else:
                result += [self.stash(block), ""]
        return result

    def stash(self, tokens: list[Token]) -> str:
        return self.md.htmlStash.store(index_finding_codes(PARSER.renderer.render(tokens, PARSER.options, {})))


class GitHubMarkdown(Extension):
    def extendMarkdown(self, md: Markdown) -> None:
        # One would expand the tabs in code, and the other has no HTML left to find.
        md.preprocessors.deregister("normalize_whitespace")
        md.preprocessors.deregister("html_block")
        md.preprocessors.register(RenderBlocks(md), "gfm", 30)


def makeExtension(**settings: Any) -> Extension:
    return GitHubMarkdown(**settings)
