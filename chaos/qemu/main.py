"""The command line."""

import argparse
import os
import platform
import shutil
import signal
import sys
from pathlib import Path

from qemu import CHECKOUT, chart, kernel
from qemu.job import GUEST, Job
from qemu.machine import QEMU, Machine, has_kvm
from testkit import Failure

PROGRAMS = {QEMU: "qemu-system-x86", "apt-get": "apt", "dpkg-deb": "dpkg", "setpriv": "util-linux", "ip": "iproute2"}
KVM_SLACK = 4
EMULATED_SLACK = 10
# As for `timeout` and `env`: the command has not run to its end.
OWN_FAILURE = 125
DESCRIPTION = """\
Boot Debian's stock kernel under qemu, with cgroup v2, default sysctls and no network device, and run a command as root.
Without a command, run `chaos/run --short` and `chaos/ambient --short`."""
EPILOG = f"""\
The guest sees this machine's files, and its changes to them are discarded. The command gets PATH, HOME and MESHGATE_*,
and no input. Peers and helpers of chaos/ get a cgroup each, with the chart's memory limit.
The exit status is the command's, or 1 if a peer or helper was OOM-killed, or {OWN_FAILURE} if the machine failed.
Needs Debian on x86-64 with qemu-system-x86. The kernel is unpacked into ~/.cache/meshgate/vm."""


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive whole number")
    return int(text)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="chaos/vm", usage="%(prog)s [OPTION...] [-- COMMAND...]", description=DESCRIPTION,
                                     epilog=EPILOG, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", nargs="*", help=argparse.SUPPRESS)
    parser.add_argument("--bin", type=Path, metavar="DIR",
                        help="the folder with meshgate and meshctl; the guest has copies in $BIN [default: the release build, else quick]")
    parser.add_argument("--slack", type=positive, metavar="N",
                        help=f"multiplies the tests' time limits; the guest has it in $SLACK [default: {KVM_SLACK}, emulated {EMULATED_SLACK}]")
    parser.add_argument("--kernel", default="linux-image-amd64", metavar="PACKAGE", help="a kernel metapackage [default: %(default)s]")
    parser.add_argument("--without-module", action="append", default=[], metavar="NAME", help="remove a kernel module; may be repeated")
    parser.add_argument("--cpus", type=positive, metavar="N", help="the guest's CPUs; emulated ones share a thread [default: 2, emulated 1]")
    parser.add_argument("--memory", type=positive, default=8, metavar="GIB", help="the guest's memory [default: %(default)s]")
    parser.add_argument("--emulate", action="store_true", help="do not use KVM")
    options = parser.parse_args()
    if options.bin and not has_programs(options.bin):
        parser.error(f"--bin: {options.bin} is not a folder with meshgate and meshctl")
    target = Path(os.environ.get("CARGO_TARGET_DIR") or CHECKOUT / "target")
    options.bin = options.bin or next(filter(has_programs, (target / "release", target / "quick")), None)
    if not (options.bin or options.command):
        parser.error("no build: run `cargo build --release -p meshgate-node -p meshctl`, or give --bin")
    if platform.machine() != "x86_64":
        parser.error("the guest runs this machine's programs, so this machine must be x86-64")
    if missing := [package for program, package in PROGRAMS.items() if not shutil.which(program)]:
        parser.error(f"missing; install with: apt-get install {' '.join(missing)}")
    return options


def has_programs(folder: Path) -> bool:
    return all(os.access(folder / name, os.X_OK) for name in ("meshgate", "meshctl"))


def job_for(options: argparse.Namespace, machine: Machine) -> Job:
    slack = str(options.slack or (KVM_SLACK if machine.kvm else EMULATED_SLACK))
    programs = options.bin and options.bin.resolve()
    # chaos/run recognizes a debug build by the name of its folder.
    copies = GUEST / "bin" / (programs.name if programs else "")
    environment = {name: value for name, value in os.environ.items() if name.startswith("MESHGATE_")}
    # This interpreter comes first, because the wrappers of a version manager take seconds under emulation.
    path = [str(Path(sys.executable).parent), *os.get_exec_path(), "/usr/sbin", "/sbin"]
    environment |= {"PATH": os.pathsep.join(path), "HOME": str(Path.home()), "LANG": "C.UTF-8", "BIN": str(copies), "SLACK": slack}
    tests = [[str(CHECKOUT / "chaos" / name), "--bin", str(copies / "meshgate"), "--slack", slack, "--short"] for name in ("run", "ambient")]
    return Job(
        commands=[options.command] if options.command else tests,
        directory=os.getcwd(),
        environment=environment,
        kernel=str(machine.kernel.folder),
        missing_modules=[str(machine.kernel.module(name)) for name in options.without_module],
        programs=programs and str(programs),
        memory_limits=chart.memory_limits(),
    )


def main() -> int:
    options = arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        kvm = has_kvm() and not options.emulate
        machine = Machine(kernel.fetch(options.kernel), kvm, options.cpus or (2 if kvm else 1), options.memory)
        job = job_for(options, machine)
        print(f"vm: booting Linux {machine.kernel.release} with {'KVM' if machine.kvm else 'software emulation'}", file=sys.stderr)
        return machine.run(job)
    except Failure as failure:
        print(f"vm: {failure}", file=sys.stderr)
        return OWN_FAILURE
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except BrokenPipeError:
        return 128 + signal.SIGPIPE
