"""Reads the commands of a guide, for scripts that make their own checks between them. conformance/lab/page.sh runs a whole page."""

import re
import textwrap
from dataclasses import dataclass


@dataclass(frozen=True)
class Block:
    """An `sh` block, and the texts that its output must contain, from the "expect" comments directly below it."""

    commands: str
    expected: list[str]


def section(markdown: str, heading: str) -> str:
    """The text from a heading to the next one."""
    return re.findall(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", markdown, re.MULTILINE | re.DOTALL)[0]


def code(markdown: str, language: str) -> list[str]:
    """The blocks of a language, including those in lists."""
    return [textwrap.dedent(text) for text in re.findall(rf"^ *```{language}\n(.*?)^ *```$", markdown, re.MULTILINE | re.DOTALL)]


def shell_blocks(markdown: str) -> list[Block]:
    found = re.findall(r"^```sh\n(.*?)^```$((?:\n<!-- expect: [^\n]* -->)*)", markdown, re.MULTILINE | re.DOTALL)
    return [Block(commands, re.findall(r"<!-- expect: (.*) -->", comments)) for commands, comments in found]
