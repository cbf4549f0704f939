"""The command line: which faults run, and what came of them."""

import argparse
import importlib
import pkgutil
import re
import sys
import time
import traceback

import faults
import transcript
from mesh import world
from mesh.fault import Broken, Fault, Skipped

DESCRIPTION = "Break a mesh of real peers on purpose, and check what must stay true meanwhile."
EPILOG = "Needs root, iproute2, nftables, and a built `meshgate` (and `meshctl` beside it)."


def every_fault():
    """All faults by name, in the order in which they run."""
    found = {}
    for module in pkgutil.iter_modules(faults.__path__):
        loaded = importlib.import_module(f"faults.{module.name}")
        for name, value in vars(loaded).items():
            if isinstance(value, type) and issubclass(value, Fault) and value.__module__ == loaded.__name__ and value.help:
                found[value.name()] = value
    return dict(sorted(found.items(), key=lambda item: (item[1].order, item[0])))


def duration(text):
    """Seconds, from a time such as 30m."""
    found = re.fullmatch(r"([1-9][0-9]*)([smh])", text)
    if not found:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as 90s, 30m or 2h")
    return int(found[1]) * {"s": 1, "m": 60, "h": 3600}[found[2]]


def arguments():
    parser = argparse.ArgumentParser(prog="chaos/run", description=DESCRIPTION, epilog=EPILOG)
    parser.add_argument("faults", nargs="*", metavar="NAME", help="faults to run")
    parser.add_argument("--list", action="store_true", help="list the faults and end")
    parser.add_argument("--short", action="store_true", help="run every fault but the soak, mixed-versions and those with 10,000 routes")
    parser.add_argument("--all", action="store_true", help="run every fault")
    parser.add_argument("--skip", action="append", default=[], metavar="NAME", help="leave out this fault; may be repeated")
    parser.add_argument("--soak", type=duration, metavar="TIME", help="look for leaks for this long, such as 30m")
    parser.add_argument("--bin", metavar="FILE", help="the meshgate binary [default: the release build, else debug]")
    parser.add_argument("--old-bin", metavar="FILE", help="the meshgate binary of an earlier release, for mixed-versions")
    parser.add_argument("--slack", type=float, metavar="N",
                        help="multiplies bounds of time [default: 1, for a debug build 3]")
    parser.add_argument("--keep", action="store_true", help="keep logs and state of a fault that fails")
    parser.add_argument("--inside", metavar="FOLDER", help=argparse.SUPPRESS)
    return parser.parse_args()


def main():
    options = arguments()
    known = every_fault()
    if options.list:
        width = max(map(len, known))
        for name, fault in known.items():
            print(f"{name:<{width}}  {fault.help}")
        return 0
    chosen = [name for name, fault in known.items() if fault.short or options.all] if options.short or options.all else options.faults
    if options.soak and "soak" not in chosen:
        chosen = [*chosen, "soak"]
    unknown = [name for name in chosen + options.skip if name not in known]
    chosen = [name for name in chosen if name not in options.skip]
    if unknown or not chosen:
        print(f"chaos: no fault {unknown[0]!r}" if unknown else "chaos: which faults?", "See chaos/run --list",
              file=sys.stderr)
        return 2
    problem = world.enter(options) if not options.inside else None
    if problem is not None:
        return problem
    return run([known[name] for name in chosen], world.World(options))


def run(chosen, inside):
    """Runs them one after another; returns the exit code."""
    print(f"{inside.binary} ({inside.kind} build; time limits are multiplied by {inside.slack:g})\n{transcript.LEGEND}", flush=True)
    passed, failed, skipped = 0, [], 0
    for number, kind in enumerate(chosen):
        started = time.monotonic()
        fault = kind(inside.folder(f"{number:02}-{kind.name()}"))
        print(f"\n{kind.name()}: {kind.help}", flush=True)
        try:
            fault.everything(inside)
            passed, word = passed + 1, "passed"
        except Skipped as reason:
            skipped, word = skipped + 1, f"skipped: {reason}"
        except Broken as broken:
            word = f"FAILED: {broken}"
        except KeyboardInterrupt:
            print("interrupted")
            return 130
        except Exception:  # a fault that breaks itself must not hide the others
            word = f"FAILED, the script broke:\n{traceback.format_exc()}"
        # A broken expectation has been printed already.
        print(f"  {'FAILED' if word.startswith('FAILED:') else word} ({time.monotonic() - started:.1f} s)", flush=True)
        if word.startswith("FAILED"):
            failed.append(f"{kind.name()} {word}")
        inside.clean(fault, word.startswith("FAILED"))
    # Once more, for who sees only the end.
    print("", *failed, sep="\n")
    print(f"{passed} passed, {len(failed)} failed" + (f", {skipped} skipped" if skipped else ""))
    return 1 if failed else 0
