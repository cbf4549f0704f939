"""Builds the site with Zensical. Start it through .ci/site, which installs the tools."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import links
import navigation
import pages
import yaml

HERE = Path(__file__).resolve().parent
# Only a site has this folder, so it also tells an earlier site from a folder that must not be replaced.
ASSETS = "assets/meshgate"
PACKAGE_FILES = {
    "mermaid.js": "@mermaid-js/tiny/dist/mermaid.tiny.js",
    "mermaid.LICENSE.txt": "@mermaid-js/tiny/LICENSE",
    "iframe-worker.js": "iframe-worker/shim/index.js",
    "iframe-worker.LICENSE.txt": "iframe-worker/LICENSE",
}
HAS_PROBLEMS = 3


def build(root: Path, out: Path) -> list[str]:
    """Replaces `out` with the site of the repository at `root`, and returns what is wrong with its pages."""
    entries = navigation.read(root)
    config = yaml.safe_load((HERE / "zensical.yml").read_text())
    config["nav"] = [entry.as_config(root) for entry in entries]
    version = tomllib.loads((root / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    config["copyright"] = f"meshgate {version}"
    with tempfile.TemporaryDirectory() as scratch:
        staged = Path(scratch, config["docs_dir"])
        pages.stage(root, staged)
        shutil.copytree(HERE / "assets", staged / ASSETS)
        shutil.copyfile(root / "ctl/dashboard/page/icon.svg", staged / ASSETS / "icon.svg")
        for name, source in PACKAGE_FILES.items():
            shutil.copyfile(HERE / "node_modules" / source, staged / ASSETS / name)
        Path(scratch, "mkdocs.yml").write_text(yaml.safe_dump(config, sort_keys=False))
        environment = {**os.environ, "PYTHONPATH": str(HERE)}
        subprocess.run([sys.executable, "-B", "-m", "zensical", "build"], cwd=scratch, env=environment, check=True)
        site = Path(scratch, config["site_dir"])
        # These need to know the site's URL.
        for name in ("404.html", "sitemap.xml", "sitemap.xml.gz"):
            (site / name).unlink(missing_ok=True)
        if (out / ASSETS).is_dir():
            shutil.rmtree(out)
        shutil.copytree(site, out, dirs_exist_ok=True)
    return [*navigation.problems(root, entries), *links.problems(out)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--strict", action="store_true", help="fail on broken links, and on pages outside the navigation")
    parser.add_argument("root", type=Path)
    parser.add_argument("out", type=Path)
    options = parser.parse_args()
    out = options.out
    if out.exists() and not (out / ASSETS).is_dir() and (not out.is_dir() or any(out.iterdir())):
        sys.exit(f"error: {out} is neither an empty folder nor an earlier site: name another folder")
    problems = build(options.root, out)
    for problem in problems:
        print(f"{'error' if options.strict else 'warning'}: {problem}", file=sys.stderr)
    print(f"The site begins at {out}/index.html")
    return HAS_PROBLEMS if problems and options.strict else 0


if __name__ == "__main__":
    sys.exit(main())
