"""Reads the commands of a guide, for scripts that make their own checks between them. conformance/lab/page.sh runs a whole page."""

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Block:
    """An `sh` block, and the texts that its output must contain, from the "expect" comments directly below it."""

    commands: str
    expected: list[str]


def shell_blocks(markdown: str) -> list[Block]:
    found = re.findall(r"^```sh\n(.*?)^```$((?:\n<!-- expect: [^\n]* -->)*)", markdown, re.MULTILINE | re.DOTALL)
    return [Block(commands, re.findall(r"<!-- expect: (.*) -->", comments)) for commands, comments in found]
