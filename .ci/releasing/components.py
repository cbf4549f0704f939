"""The third-party software in a release, as an SBOM and as license notices."""

import dataclasses
import html
import json
import platform
import re
import urllib.parse
from pathlib import Path
from typing import Any

from commands import CARGO_PACKAGES, PROGRAMS, ROOT, Failure, run

Json = dict[str, Any]
LICENSE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
COMMON_LICENSES = Path("/usr/share/common-licenses")
# A compiler from outside the distribution may put its own libgcc first. No package would describe that file in the SBOM.
SYSTEM_LIBRARIES = f"/lib/{platform.machine()}-linux-gnu"


@dataclasses.dataclass(frozen=True)
class Component:
    name: str
    version: str
    purl: str
    # An SPDX expression. Debian's packages declare none.
    license: str | None
    # Who made it, or where its source is.
    origin: str
    texts: list[str]


def read(files: list[Path]) -> list[str]:
    return [file.read_text(encoding="utf-8", errors="replace").strip() for file in files]


def rust_documents() -> Path:
    return Path(run("rustc", "--print", "sysroot").strip(), "share/doc/rust")


def license_files(crate: Json) -> list[Path]:
    """Includes those in subfolders, which cover bundled C code."""
    files = Path(crate["manifest_path"]).parent.rglob("*")
    return sorted(file for file in files if LICENSE_FILE.match(file.name) and file.suffix != ".rs" and file.is_file())


def substitute_license_files(crate: Json, others: list[Json]) -> list[Path]:
    """For a crate that ships none: those of a crate from the same repository, or else the standard texts."""
    for other in others:
        is_sibling = crate["repository"] and all(other[key] == crate[key] for key in ("repository", "license"))
        if is_sibling and (files := license_files(other)):
            return files
    files = [rust_documents() / f"licenses/{name}.txt" for name in re.split(r" OR | AND |/", crate["license"])]
    if not all(file.is_file() for file in files):
        raise Failure(f"the crate {crate['name']} has no license file, and Rust has no text for {crate['license']}")
    return files


def crates() -> list[Component]:
    """Those that are linked into the programs. `cargo metadata` alone would add what only tests and features of other packages need."""
    host = run("rustc", "--print", "host-tuple").strip()
    known = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))["packages"]
    tree = run("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *CARGO_PACKAGES)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    return [
        Component(
            name=crate["name"],
            version=crate["version"],
            purl=f"pkg:cargo/{crate['name']}@{urllib.parse.quote(crate['version'])}",
            license=re.sub(r" */ *", " OR ", crate["license"]),
            origin=", ".join(filter(None, [*crate["authors"], crate["repository"]])),
            texts=read(license_files(crate) or substitute_license_files(crate, known)),
        )
        for crate in known
        if crate["source"] and (crate["name"], crate["version"]) in linked
    ]


def standard_library() -> Component:
    version = run("rustc", "--version").split()[1]
    page = (rust_documents() / "COPYRIGHT-library.html").read_text(encoding="utf-8")
    text = re.sub(r"\n\s*\n", "\n\n", html.unescape(re.sub(r"<[^>]*>", "", page))).strip()
    return Component("rust-std", version, f"pkg:generic/rust-std@{version}", "MIT OR Apache-2.0", "The Rust Project", [text])


def gateway_api() -> Component:
    crd = (ROOT / "manifests/crds/gateway.networking.k8s.io_gateways.yaml").read_text(encoding="utf-8")
    version = re.findall(r"bundle-version: (\S+)", crd)[0]
    purl = f"pkg:github/kubernetes-sigs/gateway-api@{version}"
    return Component("gateway-api", version, purl, "Apache-2.0", "The Kubernetes Authors", read([COMMON_LICENSES / "Apache-2.0"]))


def system_packages(programs: Path) -> list[Component]:
    """The packages of this machine from which the image takes its libraries and CA certificates."""
    libraries = set(re.findall(r"=> (/\S+)", run("env", f"LD_LIBRARY_PATH={SYSTEM_LIBRARIES}", "ldd", *(programs / name for name in PROGRAMS))))
    # dpkg knows a library either below /lib or below /usr/lib.
    owners = run("dpkg-query", "--search", *(f"*{library.removeprefix('/usr')}" for library in libraries))
    return [system_package(name) for name in sorted({"ca-certificates", *re.findall(r"^(\S+): ", owners, re.MULTILINE)})]


def system_package(package: str) -> Component:
    fields = "${Package} ${Version} ${Architecture} ${source:Package} ${source:Version}"
    name, version, architecture, source, source_version = run("dpkg-query", "--show", "--showformat", fields, package).split()
    system = platform.freedesktop_os_release()
    qualifiers = f"arch={architecture}&distro={system['ID']}-{system.get('VERSION_ID', 'unstable')}&upstream={source}"
    texts = read([Path("/usr/share/doc", name, "copyright")])
    texts += read(sorted(file for file in COMMON_LICENSES.iterdir() if str(file) in texts[0]))
    origin = f"In the image only. Its source, on {system['PRETTY_NAME']}: apt-get source {source}={source_version}"
    return Component(name, version, f"pkg:deb/{system['ID']}/{name}@{urllib.parse.quote(version)}?{qualifiers}", None, origin, texts)


def notices(components: list[Component]) -> str:
    """Lists the components, and then each distinct license text once."""
    numbers: dict[str, int] = {}
    parts = ["meshgate includes the following software. The numbered license texts follow the list."]
    for one in components:
        references = sorted({numbers.setdefault(text, len(numbers) + 1) for text in one.texts})
        lines = [f"{one.name} {one.version}", one.license, one.origin, f"Texts: {', '.join(map(str, references))}"]
        parts.append("\n  ".join(filter(None, lines)))
    parts += [f"======== Text {number} ========\n\n{text}" for text, number in numbers.items()]
    return "\n\n".join(parts) + "\n"


def sbom(version: str, components: list[Component]) -> str:
    """In the format of CycloneDX."""
    def entry(one: Component) -> Json:
        licenses = {"licenses": [{"expression": one.license}]} if one.license else {}
        return {"type": "library", "bom-ref": one.purl, "name": one.name, "version": one.version, "purl": one.purl, **licenses}

    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "meshgate", "version": version}},
        "components": [entry(one) for one in components],
    }
    return json.dumps(document, indent=1) + "\n"
