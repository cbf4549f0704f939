"""The surroundings: what is needed, the namespaces, folders."""

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile

NEEDED = {
    "unshare": "util-linux",
    "ip": "iproute2",
    "nft": "nftables",
    "mount": "mount (util-linux)",
}
INSIDE = "CHAOS_INSIDE"


def missing():
    """What keeps this machine from running faults, in words."""
    problems = []
    if os.geteuid() != 0:
        problems.append("must be run as root: it makes namespaces and drops packets in them")
    if sys.version_info < (3, 9):
        problems.append(f"needs Python 3.9 or newer, this is {sys.version.split()[0]}")
    problems += [f"no `{program}`: install {package}" for program, package in NEEDED.items() if not shutil.which(program)]
    return problems


def binary(options):
    """The program to run, or None."""
    if options.bin:
        return os.path.abspath(options.bin) if os.access(options.bin, os.X_OK) else None
    root = os.path.dirname(os.path.dirname(os.path.dirname(os.path.realpath(__file__))))
    target = os.environ.get("CARGO_TARGET_DIR") or os.path.join(root, "target")
    builds = [os.path.join(target, profile, "meshgate") for profile in ("release", "quick", "debug")]
    return next((os.path.abspath(build) for build in builds if os.access(build, os.X_OK)), None)


def enter(options):
    """Runs this program again inside; returns its exit code."""
    problems = missing()
    program = binary(options)
    if program is None:
        problems.append(f"no program {options.bin}" if options.bin else "no meshgate binary: run `cargo build`, or give --bin")
    elif not os.access(os.path.join(os.path.dirname(program), "meshctl"), os.X_OK):
        problems.append(f"no meshctl beside {program}: run `cargo build -p meshctl`")
    if options.old_bin and not os.access(options.old_bin, os.X_OK):
        problems.append(f"no program {options.old_bin}")
    if problems:
        for problem in problems:
            print(f"chaos: {problem}", file=sys.stderr)
        return 2
    shared = "/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    folder = tempfile.mkdtemp(prefix="meshgate-chaos-", dir=shared)
    # With its own process namespace nothing outlives this program, however it ends.
    command = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "--",
               sys.executable, os.path.realpath(sys.argv[0]), "--inside", folder, "--bin", program]
    def ended(*_):
        raise SystemExit(143)

    signal.signal(signal.SIGTERM, ended)
    try:
        # Kills its child when it is left by an exception.
        return subprocess.call(command + [word for word in sys.argv[1:] if word != "--inside"])
    except KeyboardInterrupt:
        return 130
    finally:
        if not (options.keep and os.listdir(folder)):
            shutil.rmtree(folder, ignore_errors=True)


class World:
    """Inside the namespaces."""

    def __init__(self, options):
        self.root = options.inside
        self.keep = options.keep
        self.soak = options.soak or 60.0
        self.binary = binary(options)
        self.old_binary = options.old_bin and os.path.abspath(options.old_bin)
        self.meshctl = os.path.join(os.path.dirname(self.binary), "meshctl")
        self.kind = "debug" if is_debug(self.binary) else "release"
        self.slack = options.slack or (3.0 if self.kind == "debug" else 1.0)
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    def folder(self, name):
        """A new folder on tmpfs, where private keys may lie."""
        path = os.path.join(self.root, name)
        os.makedirs(path, mode=0o700)
        return path

    def clean(self, fault, failed):
        """Takes a fault's folder away."""
        if failed and self.keep:
            print(f"  kept: {fault.folder}")
        else:
            shutil.rmtree(fault.folder, ignore_errors=True)


def is_debug(program):
    """A build without optimisation, as far as its path tells."""
    return re.search(r"/debug/[^/]*$", program) is not None
