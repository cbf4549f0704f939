"""Collects the site's pages: all of docs/, the README, and whatever they link to in the repository.

The site has the layout of the repository, so a relative link keeps its meaning. A linked file that is not Markdown becomes
a page that shows it, and a linked folder without a README becomes a list of its files.
"""

import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from gfm import PARSER

IMAGES = {".png", ".svg", ".jpg", ".gif"}
NOT_SEARCHED = "---\nsearch: {exclude: true}\n---\n"
# A code block or span, which stays as it is, or the destination of an inline link or of a link definition.
DESTINATION = re.compile(r"(?P<ticks>`+)(?s:.*?)(?<!`)(?P=ticks)(?!`)|(?P<before>\]\(|^\[[^\]\n]+\]: +)(?P<url>[^\s()]+)", re.MULTILINE)


def link_target(page: Path, url: str) -> Path | None:
    """The file or folder that a link on `page` names. None for a link to another site or within the page."""
    parts = urlsplit(url)
    if parts.scheme or parts.netloc or not parts.path:
        return None
    target = Path(os.path.normpath(page.parent / unquote(parts.path)))
    return target / "README.md" if (target / "README.md").is_file() else target


def destinations(markdown: str) -> Iterator[str]:
    for block in PARSER.parse(markdown):
        for token in block.children or []:
            if url := token.attrGet("href") or token.attrGet("src"):
                yield str(url)


def staged_path(root: Path, source: Path) -> Path:
    """Where the generator finds `source`. It skips names that begin with a dot."""
    path = Path(*(re.sub(r"^\.", "dot-", part) for part in source.relative_to(root).parts))
    if source.is_dir():
        return path / "README.md"
    return path if path.suffix in {".md", *IMAGES} else path.with_name(f"{path.name}.md")


def as_markdown(root: Path, source: Path) -> str:
    if source.suffix == ".md":
        return source.read_text()
    head = f"{NOT_SEARCHED}# `{source.relative_to(root)}`\n\n"
    if source.is_dir():
        names = sorted(entry.name for entry in source.iterdir() if not entry.name.startswith((".", "__pycache__")))
        return head + "".join(f"- [`{name}`]({quote(source.name)}/{quote(name)})\n" for name in names)
    try:
        text = source.read_text()
    except UnicodeDecodeError:
        return f"{head}This file is not text. It is in the repository.\n"
    fence = "`" * max([3, *(len(ticks) + 1 for ticks in re.findall("`+", text))])
    return f"{head}{fence}{source.suffix[1:]}\n{text.rstrip()}\n{fence}\n"


def stage_page(root: Path, source: Path, folder: Path) -> list[Path]:
    """Writes one page below `folder`, and returns what it links to. A broken link stays, for links.py to report."""
    staged = staged_path(root, source)
    (folder / staged).parent.mkdir(parents=True, exist_ok=True)
    if source.suffix in IMAGES:
        shutil.copyfile(source, folder / staged)
        return []
    markdown = as_markdown(root, source)
    targets = {
        url: target for url in destinations(markdown)
        if (target := link_target(source, url)) and target.is_relative_to(root) and target.exists()
    }

    def relink(match: re.Match[str]) -> str:
        if match["url"] not in targets:
            return match[0]
        path = os.path.relpath(staged_path(root, targets[match["url"]]), staged.parent)
        fragment = urlsplit(match["url"]).fragment
        return match["before"] + quote(path) + (f"#{fragment}" if fragment else "")

    (folder / staged).write_text(DESTINATION.sub(relink, markdown))
    return list(targets.values())


def stage(root: Path, folder: Path) -> None:
    waiting = [root / "README.md", *(root / "docs").rglob("*.md")]
    done = set()
    while waiting:
        source = waiting.pop()
        if source not in done:
            done.add(source)
            waiting += stage_page(root, source, folder)
