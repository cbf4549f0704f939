"""An image of this machine's PostgreSQL, Redis, dnsmasq and iperf3, and of the gRPC interop programs."""

import pathlib
import re
import shutil
import sys

from mesh import Lab

IMAGE = "meshgate-lab.test/programs:1"
# The Debian package of each program.
PACKAGES = {"bash": "bash", "sleep": "coreutils", "redis-server": "redis-server", "redis-cli": "redis-tools", "dnsmasq": "dnsmasq-base",
            "dig": "bind9-dnsutils", "iperf3": "iperf3"}


def load(lab: Lab) -> None:
    """Packs the image and imports it on every node."""
    postgres = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    missing = [package for program, package in PACKAGES.items() if not shutil.which(program)]
    if missing or not postgres:
        sys.exit(f"missing; install with: apt-get install --no-install-recommends {' '.join(missing + ([] if postgres else ['postgresql']))}")
    lab.cluster("build", "tools", "protocols")
    home = postgres.parent.parent
    files = {f"/bin/{program}": str(shutil.which(program)) for program in PACKAGES}
    files["/bin/sh"] = files["/bin/bash"]
    files |= {f"/bin/{name}": str(lab.bin / name) for name in ("grpc-interop-client", "grpc-interop-server")}
    # PostgreSQL finds its files relative to its programs, so they keep their paths.
    kept = [str(home / name) for name in ("bin/initdb", "bin/postgres", "bin/psql", "lib/plpgsql.so", "lib/dict_snowball.so")]
    kept += re.findall(r"(/\S+) \(0x", lab.run("ldd", *files.values(), *kept, check=False))
    kept += [str(path) for path in pathlib.Path("/usr/share/postgresql", home.name).rglob("*") if path.is_file() and "man" not in path.parts]
    files |= {path: path for path in kept}
    archive = lab.images / "programs.tar"
    lab.run(lab.bin / "mkimage", "-o", archive, "-tag", IMAGE, "-env", f"PATH=/bin:{home}/bin", "-entrypoint", "/bin/bash", "-entrypoint", "-ec",
            *(f"{source}={destination}" for destination, source in sorted(files.items())))
    lab.cluster("load", archive)
