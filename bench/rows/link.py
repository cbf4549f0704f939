"""Puts delay, loss, reordering or a bottleneck on a path, and gives processes the socket buffers that most nodes allow."""

import contextlib
import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from testkit import namespaces
from testkit.process import Process, open_pidfd, output, pinned

SOURCE = Path(__file__).resolve().parents[1] / "src/bin/link.rs"
DEVICE = "wire"
TABLE = 9
TUNSETIFF = 0x400454CA
# IFF_TUN and IFF_NO_PI.
TUN_FLAGS = 0x1001
SYS_PIDFD_GETFD = 438
# Linux's default for net.core.rmem_max and wmem_max before 6.18.
SMALL_BUFFER = 212_992
# Flows need this long to settle on their shares of a bottleneck.
MIN_SHARED_SECONDS = 8
# What the emulator writes back has a local source, which may be a loopback address.
SYSCTLS = {"all/route_localnet": 1, "all/accept_local": 1, "all/rp_filter": 0, f"{DEVICE}/rp_filter": 0, f"{DEVICE}/forwarding": 1}


@dataclass(frozen=True)
class Link:
    """The same in both directions."""

    round_trip_ms: float = 2
    # Shares of the packets.
    loss: float = 0
    reordering: float = 0
    # Without them, there is no bottleneck.
    megabits: int = 0
    queue_bytes: int = 0

    @contextlib.contextmanager
    def emulated(self, selectors: Sequence[str], source: str, folder: Path, core: int) -> Iterator[None]:
        """Applies to the packets of the thread's network that one of these selectors of `ip rule` matches.

        `source` is the address of sockets that bind none. TCP uses CUBIC.
        """
        program = folder / "link"
        if not program.exists():
            output(["rustc", "--edition=2024", "-O", "-o", program, SOURCE], seconds=300)
        with contextlib.ExitStack() as stack:
            device = stack.enter_context(open("/dev/net/tun", "r+b", buffering=0))
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), TUN_FLAGS))
            os.set_blocking(device.fileno(), False)
            for name, value in SYSCTLS.items():
                Path("/proc/sys/net/ipv4/conf", name).write_text(str(value))
            shape = [self.round_trip_ms * 500, self.loss, self.reordering, self.megabits, self.queue_bytes]
            command = [*pinned(core), "bash", "-c", f'exec "$@" <&{device.fileno()}', "-", program, *shape]
            emulator = stack.enter_context(Process(command, folder / "link.log", inherit=[device.fileno()]))
            # With a link-local address, getaddrinfo would take the network for one without IPv4.
            ip(f"link set {DEVICE} addrgenmode none")
            ip(f"link set {DEVICE} up txqueuelen 10000")
            ip(f"route add default dev {DEVICE} src {source} table {TABLE} congctl cubic")
            # Local addresses are looked up after the selectors.
            rules = [("add", "pref 100 lookup local"), ("del", "pref 0 lookup local"), ("add", f"pref 5 iif {DEVICE} goto 100"),
                     *(("add", f"pref 10 {selector} lookup {TABLE}") for selector in selectors)]
            for verb, rule in rules:
                ip(f"rule {verb} {rule}")
                stack.callback(ip, f"rule {'del' if verb == 'add' else 'add'} {rule}")
            yield
            emulator.check_running()


LINKS = {
    "delay": Link(round_trip_ms=8),
    "reorder": Link(reordering=0.01),
    "loss": Link(loss=0.005),
    "bottleneck": Link(round_trip_ms=8, megabits=200, queue_bytes=100_000),
}


def ip(command: str) -> None:
    output(["ip", *command.split()])


def shrink_udp_buffers(process: Process) -> None:
    """Caps the buffers of a process's UDP sockets. The kernel's own cap is the same for all namespaces, so it is left alone."""
    with contextlib.ExitStack() as stack:
        handle = open_pidfd(process.pid)
        stack.callback(os.close, handle)
        for entry in (process.proc / "fd").iterdir():
            copy = namespaces.LIBC.syscall(ctypes.c_long(SYS_PIDFD_GETFD), handle, int(entry.name), 0)
            if copy < 0:
                if entry.exists():
                    raise OSError(ctypes.get_errno(), f"cannot reach the sockets of process {process.pid}")
                continue
            stack.callback(os.close, copy)
            if not Path(f"/proc/self/fd/{copy}").is_socket():
                continue
            with socket.socket(fileno=os.dup(copy)) as shared:
                if shared.proto == socket.IPPROTO_UDP:
                    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                        shared.setsockopt(socket.SOL_SOCKET, option, min(SMALL_BUFFER, shared.getsockopt(socket.SOL_SOCKET, option) // 2))
