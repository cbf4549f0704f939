"""Inside the guest: sets up what systemd and udev would, runs the job, and reports to the host."""

import os
import resource
import select
import shutil
import socket
import stat
import subprocess
from pathlib import Path
from typing import BinaryIO

from mesh import cgroup
from qemu.job import GUEST, OUTPUT_PORT, STATUS_PORT, Job
from testkit.process import open_pidfd, output

CGROUPS = Path("/sys/fs/cgroup")
# The soft and hard limits that systemd gives to a service.
OPEN_FILES = (1024, 524288)
# The folders of the test cluster's cache that hold build results.
LAB_BUILDS = ("bin", "images", "crds", "stamps")


def open_port(name: str) -> BinaryIO:
    ports = {path.read_text().strip(): path.parent.name for path in Path("/sys/class/virtio-ports").glob("*/name")}
    return Path("/dev", ports[name]).open("wb")


def link(path: Path, target: Path | str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.unlink(missing_ok=True)
    path.symlink_to(target)


def install_modules(job: Job) -> None:
    """The kernel runs /sbin/modprobe when it needs a module."""
    modules = Path("/lib/modules")
    modules.mkdir(exist_ok=True)
    output(["mount", "--bind", Path(job.kernel, "lib/modules"), modules])
    for name in ("modprobe", "modinfo", "lsmod", "rmmod"):
        link(Path("/sbin", name), Path(job.kernel, "bin/kmod"))
    for file in job.missing_modules:
        Path(file).unlink(missing_ok=True)


def create_static_devices() -> None:
    """Opening one of these devices, such as /dev/loop-control, makes the kernel load its module."""
    for line in Path("/lib/modules", os.uname().release, "modules.devname").read_text().splitlines():
        if line.startswith("#"):
            continue
        _module, name, device = line.split()
        path = Path("/dev", name)
        if not path.exists():
            path.parent.mkdir(exist_ok=True)
            kind = stat.S_IFCHR if device[0] == "c" else stat.S_IFBLK
            os.mknod(path, kind | 0o600, os.makedev(*map(int, device[1:].split(":"))))


def prepare_system() -> None:
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        link(Path("/dev", name), f"/proc/self/fd/{number}")
    link(Path("/dev/fd"), "/proc/self/fd")
    socket.sethostname("guest")
    output(["ip", "link", "set", "lo", "up"])
    resource.setrlimit(resource.RLIMIT_NOFILE, OPEN_FILES)
    cgroup.delegate(CGROUPS)


def separate_lab_cache() -> None:
    """The test cluster uses the host's builds, and keeps its state in the guest."""
    builds = Path(os.environ.get("MESHGATE_LAB_CACHE") or Path.home() / ".cache/meshgate/conformance")
    for name in LAB_BUILDS:
        if (builds / name).exists():
            link(GUEST / "conformance" / name, builds / name)
    os.environ["MESHGATE_LAB_CACHE"] = str(GUEST / "conformance")


def copy_programs(source: Path) -> None:
    """A build on the host must not change them during the run."""
    folder = Path(os.environ["BIN"])
    folder.mkdir(parents=True)
    for program in source.glob("mesh*"):
        if program.is_file() and os.access(program, os.X_OK):
            shutil.copy(program, folder)


def run(command: list[str], directory: str, port: BinaryIO) -> int:
    """Copies the output until the command exits. Its daemons may keep the pipe open for longer."""
    try:
        child = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    except OSError as error:
        port.write(f"vm: {error}\n".encode())
        return 127
    assert child.stdout is not None
    pipe = child.stdout.fileno()
    exited = open_pidfd(child.pid)
    while True:
        ready = select.select([pipe, exited], [], [])[0]
        # One read empties the pipe.
        chunk = os.read(pipe, 1 << 20) if pipe in ready else b""
        port.write(chunk)
        port.flush()
        if exited in ready or not chunk:
            break
    os.close(exited)
    status = child.wait()
    return status if status >= 0 else 128 - status


def report_memory(limits: dict[str, int], port: BinaryIO) -> bool:
    """Prints what each role has used. Returns whether a process was killed for lack of memory."""
    killed = []
    for role in cgroup.ROLES:
        if folders := cgroup.members(role):
            peak = max(int((folder / "memory.peak").read_text()) for folder in folders)
            limit = f"a limit of {limits[role] >> 20} MiB" if role in limits else "no limit"
            port.write(f"vm: {role}: {len(folders)} processes, at most {peak >> 20} MiB each, with {limit}\n".encode())
            killed += [folder.name for folder in folders if cgroup.oom_kills(folder)]
    if killed:
        port.write(f"vm: FAILED: killed for lack of memory: {', '.join(killed)}\n".encode())
    return bool(killed)


def main() -> None:
    job = Job.read(GUEST)
    os.environ.clear()
    os.environ.update(job.environment)
    install_modules(job)
    create_static_devices()
    prepare_system()
    separate_lab_cache()
    cgroup.prepare_roles(CGROUPS / "chaos", job.memory_limits)
    if job.programs:
        copy_programs(Path(job.programs))
    with open_port(OUTPUT_PORT) as port:
        statuses = [run(command, job.directory, port) for command in job.commands]
        statuses.append(int(report_memory(job.memory_limits, port)))
    with open_port(STATUS_PORT) as port:
        port.write(str(next(filter(None, statuses), 0)).encode())


if __name__ == "__main__":
    main()
