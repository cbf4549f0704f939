"""Reads the site's navigation from docs/README.md.

Each `##` heading is a section. The first link of each list item below it is an entry, and the link's text is its label. The
README of a folder below docs/ brings along the pages of that folder that it links to, under their titles.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from gfm import PARSER, plain_text
from pages import destinations, link_target, staged_path


@dataclass
class Entry:
    label: str
    page: Path | None = None
    children: list[Entry] = field(default_factory=list)

    def pages(self) -> Iterator[Path]:
        if self.page:
            yield self.page
        for child in self.children:
            yield from child.pages()

    def as_config(self, root: Path) -> dict[str, Any]:
        own = [str(staged_path(root, self.page))] if self.page else []
        if self.page and not self.children:
            return {self.label: own[0]}
        return {self.label: own + [child.as_config(root) for child in self.children]}


def title(page: Path) -> str:
    tokens = PARSER.parse(page.read_text())
    headings = (plain_text(tokens[index + 1].children or []) for index, token in enumerate(tokens) if token.type == "heading_open")
    return next(headings, page.stem)


def folder_entries(readme: Path) -> list[Entry]:
    targets = dict.fromkeys(link_target(readme, url) for url in destinations(readme.read_text()))
    return [
        Entry(title(page), page) for page in targets
        if page and page != readme and page.parent == readme.parent and page.suffix == ".md" and page.is_file()
    ]


def read(root: Path) -> list[Entry]:
    index = root / "docs/README.md"
    sections: list[Entry] = []
    tokens = PARSER.parse(index.read_text())
    for position, token in enumerate(tokens):
        if token.type == "heading_open" and token.tag == "h2":
            sections.append(Entry(plain_text(tokens[position + 1].children or [])))
        elif token.type == "list_item_open" and sections:
            inline = tokens[position + 2].children or []
            types = [child.type for child in inline]
            if "link_open" not in types:
                continue
            link = inline[types.index("link_open"):types.index("link_close")]
            page = link_target(index, str(link[0].attrGet("href")))
            if page and page.is_relative_to(root) and page.is_file():
                is_folder_index = page.name == "README.md" and index.parent in page.parent.parents
                sections[-1].children.append(Entry(plain_text(link), page, folder_entries(page) if is_folder_index else []))
    return [Entry("Home", root / "README.md"), Entry("Contents", index), *(section for section in sections if section.children)]


def problems(root: Path, entries: list[Entry]) -> Iterator[str]:
    listed = [page for entry in entries for page in entry.pages()]
    for page in sorted({*(root / "docs").rglob("*.md"), *listed}):
        if page not in listed:
            yield f"{page.relative_to(root)} is not in the navigation: begin a list item of docs/README.md with a link to it"
        elif listed.count(page) > 1:
            yield f"{page.relative_to(root)} is in the navigation twice: keep one of its list items in docs/README.md"
