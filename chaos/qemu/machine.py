"""Runs a job under qemu."""

import dataclasses
import os
import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path

from qemu import CHECKOUT
from qemu.job import OUTPUT_PORT, STATUS_PORT, Job
from qemu.kernel import Kernel
from testkit import Failure

QEMU = "qemu-system-x86_64"
KVM = ["-accel", "kvm", "-cpu", "host"]
# In real time, emulation is so slow that leases expire and watchdogs fire. With -icount the guest's clock advances by
# 1 ns for each instruction, and in real time only while it is idle. Newer CPU models are slower to emulate.
EMULATION = ["-accel", "tcg", "-icount", "shift=0", "-cpu", "Nehalem"]
# A panic ends qemu. The mitigations only cost time here.
KERNEL_ARGUMENTS = "console=ttyS0 quiet panic=-1 mitigations=off cgroup_no_v1=all"
CONSOLE_LINES = 30


def has_kvm() -> bool:
    """Some virtual machines have a /dev/kvm without the CPU's support, on which a stock kernel hangs."""
    supported = re.search(r"^flags.*\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return bool(supported) and os.access("/dev/kvm", os.R_OK | os.W_OK)


@dataclasses.dataclass(frozen=True)
class Machine:
    kernel: Kernel
    kvm: bool
    cpus: int
    memory_gib: int

    def command(self) -> list[str]:
        """Names its files relative to the working directory. `-nodefaults` leaves out the network device."""
        return [
            QEMU, "-nodefaults", "-no-user-config", "-no-reboot", "-display", "none",
            *(KVM if self.kvm else EMULATION), "-smp", str(self.cpus), "-m", f"{self.memory_gib}G",
            "-kernel", str(self.kernel.image), "-initrd", "initramfs", "-append", KERNEL_ARGUMENTS,
            "-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap",
            "-serial", "file:console", "-device", "virtio-serial",
            "-chardev", "file,id=output,path=/dev/stdout", "-device", f"virtserialport,chardev=output,name={OUTPUT_PORT}",
            "-chardev", "file,id=status,path=status", "-device", f"virtserialport,chardev=status,name={STATUS_PORT}",
        ]

    def start_script(self) -> str:
        """What `init.sh` runs once the guest has its root."""
        # The emulator translates a program again for every address at which it is loaded.
        fixed_addresses = [] if self.kvm else ["/usr/bin/setarch", "--addr-no-randomize"]
        guest = [*fixed_addresses, sys.executable, "-B", "-m", "qemu.guest"]
        return f"cd {shlex.quote(str(CHECKOUT / 'chaos'))} && {shlex.join(guest)}\n"

    def run(self, job: Job) -> int:
        """Streams the job's output, and returns its exit status."""
        with tempfile.TemporaryDirectory(prefix="meshgate-vm-") as name:
            folder = Path(name)
            tree = folder / "tree"
            tree.mkdir()
            job.write(tree)
            (tree / "start").write_text(self.start_script())
            self.kernel.write_initramfs(tree, folder / "initramfs")
            command = ["setpriv", "--pdeathsig=KILL", *self.command()]
            # Through a pipe, because qemu cannot open every kind of standard output, and truncates a file.
            with subprocess.Popen(command, cwd=folder, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as qemu:
                assert qemu.stdout is not None
                try:
                    while chunk := os.read(qemu.stdout.fileno(), 1 << 16):
                        sys.stdout.buffer.write(chunk)
                        sys.stdout.buffer.flush()
                except BaseException:
                    qemu.kill()
                    raise
            if qemu.returncode:
                raise Failure(f"{QEMU} exited with code {qemu.returncode}" + ("; try --emulate" if self.kvm else ""))
            if status := (folder / "status").read_text():
                return int(status)
            console = (folder / "console").read_text(errors="replace").splitlines()[-CONSOLE_LINES:]
            raise Failure("\n  ".join(["the guest stopped before the command ended. Its console:", *console]))
