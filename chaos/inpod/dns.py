"""DNS for the checks of EgressPolicies: glibc's resolver in a pod, dnsmasq, and a server that sends any bytes."""

import contextlib
import dataclasses
import os
import select
import socket
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from inpod.netns import Netns
from testkit.namespaces import MS_BIND, call
from testkit.polling import wait_until
from testkit.process import Process

PORT = 53
A, CNAME, AAAA = 1, 5, 28
QUERY, RESPONSE = 0x0100, 0x8180
HEADER_BYTES = 12
# A compression pointer to the name in the question.
ASKED_NAME = b"\xc0\x0c"
DOMAINS = {4: socket.AF_INET, 6: socket.AF_INET6}


def encode_name(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


def record(kind: int, data: bytes, owner: bytes = ASKED_NAME) -> bytes:
    """Its TTL is 0."""
    return owner + struct.pack("!HHIH", kind, 1, 0, len(data)) + data


def address_record(address: str, owner: bytes = ASKED_NAME) -> bytes:
    if ":" in address:
        return record(AAAA, socket.inet_pton(socket.AF_INET6, address), owner)
    return record(A, socket.inet_aton(address), owner)


@dataclasses.dataclass(frozen=True)
class Question:
    name: str
    kind: int = A
    identifier: int = 1

    @staticmethod
    def parse(message: bytes) -> Question:
        labels, start = [], HEADER_BYTES
        while length := message[start]:
            labels.append(message[start + 1:start + 1 + length].decode())
            start += 1 + length
        return Question(".".join(labels), int.from_bytes(message[start + 1:start + 3]), int.from_bytes(message[:2]))

    def query(self) -> bytes:
        return self.response([], flags=QUERY)

    def response(self, answers: list[bytes], additional: tuple[bytes, ...] = (), flags: int = RESPONSE) -> bytes:
        header = struct.pack("!6H", self.identifier, flags, 1, len(answers), 0, len(additional))
        return b"".join([header, encode_name(self.name), struct.pack("!HH", self.kind, 1), *answers, *additional])


def framed(message: bytes) -> bytes:
    """A message as TCP carries it."""
    return len(message).to_bytes(2) + message


def read_framed(stream: socket.socket) -> bytes:
    """Returns no bytes at the end of the stream."""
    with stream.makefile("rb", buffering=0) as reader:
        def exactly(count: int) -> bytes:
            data = b""
            while len(data) < count and (part := reader.read(count - len(data))):
                data += part
            return data

        return exactly(int.from_bytes(exactly(2)))


@contextlib.contextmanager
def serving(bound: socket.socket, handle: Callable[[], None]) -> Iterator[None]:
    """Calls `handle` in another thread whenever the socket is readable, and closes the socket at the end."""
    stop, stopped = socket.socketpair()

    def serve() -> None:
        poll = select.poll()
        poll.register(bound, select.POLLIN)
        poll.register(stopped, select.POLLIN)
        while stopped.fileno() not in dict(poll.poll()):
            with contextlib.suppress(OSError):
                handle()

    thread = threading.Thread(target=serve, daemon=True)
    with bound, stopped:
        thread.start()
        try:
            yield
        finally:
            stop.close()
            thread.join()


def udp_server(netns: Netns, port: int, respond: Callable[[bytes, str], bytes]) -> contextlib.AbstractContextManager[None]:
    """Replies from the address that was called, in both families. `respond` gets the datagram and the client's address."""
    bound = netns.open(socket.AF_INET6, socket.SOCK_DGRAM)
    bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
    bound.bind(("::", port))
    bound.setblocking(False)

    def handle() -> None:
        datagram, [(level, kind, called)], _, client = bound.recvmsg(65536, 64)
        any_interface = called[:16] + bytes(4)
        bound.sendmsg([respond(datagram, client[0].removeprefix("::ffff:"))], [(level, kind, any_interface)], 0, client)

    return serving(bound, handle)


@contextlib.contextmanager
def scripted_server(netns: Netns, respond: Callable[[Question], bytes], port: int = PORT) -> Iterator[None]:
    """Serves UDP, and one TCP connection at a time. The length and the message go out in separate segments."""
    listener = netns.open(socket.AF_INET6, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind(("::", port))
    listener.listen(128)
    listener.setblocking(False)

    def handle() -> None:
        with listener.accept()[0] as stream:
            stream.settimeout(10)
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while query := read_framed(stream):
                response = framed(respond(Question.parse(query)))
                stream.sendall(response[:2])
                stream.sendall(response[2:])

    with serving(listener, handle), udp_server(netns, port, lambda query, _: respond(Question.parse(query))):
        yield


@contextlib.contextmanager
def dnsmasq(netns: Netns, log: Path, settings: Iterable[str]) -> Iterator[None]:
    """It caches nothing, and reads none of the machine's files."""
    config = log.with_suffix(".conf")
    config.write_text("\n".join(["no-resolv", "no-hosts", "cache-size=0", "user=root", "pid-file=", "log-facility=-", *settings, ""]))
    with Process(["dnsmasq", "--keep-in-foreground", f"--conf-file={config}"], log, netns.path) as process:
        wait_until("listen", lambda: netns.tcp_listeners(PORT) == 2, [process])
        yield


def cover(path: str, file: Path) -> None:
    """Shows a file in place of another, in the calling thread's mount namespace. Unlike `bind_mount`, it does not touch the other."""
    call("mount", bytes(file), path.encode(), None, MS_BIND, None)


class Resolver:
    """Runs functions in threads that have a pod's network and resolv.conf, so that `look_up` there is the pod's lookup."""

    def __init__(self, netns: Netns, folder: Path, config: str) -> None:
        self.netns = netns
        self.config = folder / f"resolv-{hash(config):x}.conf"
        self.sources = folder / "nsswitch.conf"
        for file, text in ((self.config, config), (self.sources, "hosts: dns\n")):
            if not file.exists():
                file.write_text(text)

    def threads(self, count: int) -> ThreadPoolExecutor:
        return ThreadPoolExecutor(count, initializer=self.enter)

    def enter(self) -> None:
        os.unshare(os.CLONE_NEWNS)
        cover("/etc/resolv.conf", self.config)
        cover("/etc/nsswitch.conf", self.sources)
        with self.netns.path.open("rb") as network:
            os.setns(network, os.CLONE_NEWNET)

    def addresses(self, *names: str) -> list[str]:
        """The IPv4 and then the IPv6 addresses of each name."""
        with self.threads(1) as pool:
            return pool.submit(lambda: [address for name in names for family in DOMAINS for address in look_up(name, family)]).result()


def look_up(name: str, family: int | None) -> list[str]:
    """Call it only in a thread of a `Resolver`."""
    return [str(found[4][0]) for found in socket.getaddrinfo(name, None, DOMAINS[family] if family else socket.AF_UNSPEC, socket.SOCK_STREAM)]
