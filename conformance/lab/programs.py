"""An image of this machine's PostgreSQL, Redis, dnsmasq, iperf3 and socat, and of the gRPC interop programs."""

import pathlib
import re
import shutil
import sys

from mesh import Lab
from pods import Json

IMAGE = "meshgate-lab.test/programs:1"
# The Debian package of each program.
PACKAGES = {"bash": "bash", "sleep": "coreutils", "redis-server": "redis-server", "redis-cli": "redis-tools", "dnsmasq": "dnsmasq-base",
            "dig": "bind9-dnsutils", "iperf3": "iperf3", "socat": "socat", "head": "coreutils", "wc": "coreutils", "tee": "coreutils",
            "sha256sum": "coreutils"}
POSTGRES = ("initdb --no-sync --no-locale -U test /tmp/data && echo 'host all all all trust' >>/tmp/data/pg_hba.conf && "
            "exec postgres -D /tmp/data -h '*' -k /tmp")


def script(text: str, *arguments: str) -> Json:
    """A container of this image that runs a shell script."""
    return {"image": IMAGE, "args": [text, *arguments]}


def server(command: str, probe_port: int | None) -> Json:
    """A container that runs a server as an ordinary user."""
    probe = {"readinessProbe": {"tcpSocket": {"port": probe_port}, "periodSeconds": 2, "timeoutSeconds": 5}} if probe_port else {}
    return {**script(command), "securityContext": {"runAsUser": 65532}, **probe}


def load(lab: Lab, grpc: bool = False) -> None:
    """Packs the image and imports it on every node. The gRPC programs are optional, because they must be compiled."""
    postgres = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    missing = [package for program, package in PACKAGES.items() if not shutil.which(program)]
    if missing or not postgres:
        sys.exit(f"missing; install with: apt-get install --no-install-recommends {' '.join(missing + ([] if postgres else ['postgresql']))}")
    lab.cluster("build", "tools")
    home = postgres.parent.parent
    files = {f"/bin/{program}": str(shutil.which(program)) for program in PACKAGES}
    files["/bin/sh"] = files["/bin/bash"]
    if grpc:
        lab.cluster("build", "protocols")
        files |= {f"/bin/{name}": str(lab.bin / name) for name in ("grpc-interop-client", "grpc-interop-server")}
    # PostgreSQL finds its files relative to its programs, so they keep their paths.
    kept = [str(home / name) for name in ("bin/initdb", "bin/postgres", "bin/psql", "bin/pgbench", "lib/plpgsql.so", "lib/dict_snowball.so")]
    libraries = re.findall(r"(/\S+) \(0x", lab.run("ldd", *files.values(), *kept, check=False))
    # The image has no ld.so.cache, and a library such as a newer GCC's may be outside the default folders.
    search_path = ":".join(sorted({str(pathlib.Path(library).parent) for library in libraries}))
    kept += libraries
    kept += [str(path) for path in pathlib.Path("/usr/share/postgresql", home.name).rglob("*") if path.is_file() and "man" not in path.parts]
    files |= {path: path for path in kept}
    archive = lab.images / "programs.tar"
    lab.run(lab.bin / "mkimage", "-o", archive, "-tag", IMAGE, "-env", f"PATH=/bin:{home}/bin", "-env", f"LD_LIBRARY_PATH={search_path}",
            "-entrypoint", "/bin/bash", "-entrypoint", "-ec", *(f"{source}={destination}" for destination, source in sorted(files.items())))
    lab.cluster("load", archive)
