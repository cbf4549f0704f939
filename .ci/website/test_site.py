"""Builds a small repository with deliberate mistakes, to show that the site's checks find them. .ci/site --check runs it."""

import tempfile
import unittest
from pathlib import Path

import build

GUIDE = r"""# Guide

1. A step:
   ```sh
   echo '[not a link](../values.yaml)'
   ```
   - nested

| Syntax |
|---|
| `a\|b` |

## `a.b` & c_d
## Twice
## Twice

[Good](#ab--c_d), [also](#twice-1), [a file](../values.yaml), [a folder](../.hidden), [outside docs](../NOTES.md#notes).
[No page](gone.md), [no heading](../NOTES.md#gone), ![remote](https://images.example/a.png)
"""
FILES = {
    "Cargo.toml": '[workspace.package]\nversion = "1.2.3"\n',
    "ctl/dashboard/page/icon.svg": "<svg/>",
    "README.md": "# Home\n",
    "NOTES.md": "# Notes\n",
    "values.yaml": "replicas: 2\n",
    ".hidden/script": "true\n",
    "docs/README.md": "# Manual\n\n## Section\n\n- [Guide](guide.md), unlike [this](orphan.md)\n- [Design](design/README.md)\n",
    "docs/guide.md": GUIDE,
    "docs/orphan.md": "# Orphan\n",
    "docs/design/README.md": "# Design\n\n[One](one.md)\n",
    "docs/design/one.md": "# One\n",
}


class SmallSite(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        root = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for name, text in FILES.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        cls.site = root / "site"
        cls.problems = build.build(root, cls.site)

    def test_exactly_the_mistakes_are_reported(self):
        expected = ["docs/orphan.md is not in the navigation", "#gone, but", "to gone.", "a.png from another host"]
        self.assertEqual(len(self.problems), len(expected), self.problems)
        for problem, words in zip(self.problems, expected, strict=True):
            self.assertIn(words, problem)

    def test_markdown_is_read_as_on_github(self):
        html = (self.site / "docs/guide.html").read_text()
        self.assertRegex(html, r"(?s)<li>A step:.*<pre>.*<li>nested</li>\s*</ul>\s*</li>")
        self.assertIn("<code>a|b</code>", html)
        self.assertIn("[not a link](../values.yaml)", html)

    def test_linked_files_and_folders_become_pages(self):
        self.assertIn("replicas", (self.site / "values.yaml.html").read_text())
        self.assertTrue((self.site / "dot-hidden/script.html").is_file())


if __name__ == "__main__":
    unittest.main()
