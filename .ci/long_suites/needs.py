"""What a suite needs from the machine, and how to get what is missing."""

import os
import shutil

from long_suites.suite import Suite
from testkit import modules
from testkit.releases import COMMITS

CLUSTER = ("root", "go", "runc", "ip", "nft", "iptables", "openssl")
# The Debian package of a program, if their names differ.
PACKAGES = {
    "c++": "g++", "cc": "gcc", "dig": "bind9-dnsutils", "dnsmasq": "dnsmasq-base", "h2load": "nghttp2-client", "ip": "iproute2",
    "mvn": "maven", "nft": "nftables", "pg_ctlcluster": "postgresql", "qemu-system-x86_64": "qemu-system-x86",
}
NOT_IN_DEBIAN = {
    "root": "run as root", "cargo": "install Rust", "rustc": "install Rust", "go": "install Go 1.27", "javac": "install JDK 25",
    "node": "install Node.js 26", "npm": "install Node.js 26", "oauth2-proxy": "install oauth2-proxy 7, for example from conda-forge",
    "PyYAML": "install PyYAML, or run .ci/chart once",
}


def describe(suite: Suite) -> str:
    cluster = ["cluster"] if suite.cluster else []
    releases = [f"meshgate {name}" for name in suite.placeholders if name in COMMITS]
    return ", ".join([*cluster, *(PACKAGES.get(need, need) for need in suite.needs), *releases])


def is_met(need: str) -> bool:
    if need == "root":
        return os.geteuid() == 0
    if need == "PyYAML":
        return modules.has_yaml()
    # The suite's setup installs Helm.
    return need == "helm" or shutil.which(need) is not None


def remedies(suite: Suite) -> list[str]:
    """What the user must do before the suite can run."""
    missing = {need for need in (*suite.needs, *(CLUSTER if suite.cluster else ())) if not is_met(need)}
    steps = sorted({NOT_IN_DEBIAN[need] for need in missing if need in NOT_IN_DEBIAN})
    if packages := sorted(PACKAGES.get(need, need) for need in missing if need not in NOT_IN_DEBIAN):
        steps.append(f"apt-get install --no-install-recommends {' '.join(packages)}")
    return steps
