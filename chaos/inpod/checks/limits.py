"""What one pod can take from the others on its node."""

import contextlib
import socket
import struct
import time
from collections.abc import Iterator

from inpod import client
from inpod.check import Run, check, direct
from inpod.checks.implicit_routes import GRPC, HTTP, publish, serving_grpc
from inpod.frames import CANCEL, DATA_FRAME, END_HEADERS, END_STREAM, HEADERS, HPACK_POST, PREFACE, REFUSED_STREAM, RESET, SETTINGS, frame, receive
from inpod.node import Process

# The peer derives its limit of connections from this.
OPEN_FILES = 512


class Channel:
    """An HTTP/2 connection in raw frames, because a library would not send a call that is cancelled at once."""

    def __init__(self, stream: socket.socket) -> None:
        self.socket = stream
        self.last = -1
        stream.sendall(PREFACE + frame(SETTINGS, 0, 0))

    def begin(self, count: int, cancelled: bool = False) -> int:
        """Begins calls, and returns the stream of the last. The server waits for their ends."""
        frames = b""
        for _ in range(count):
            self.last += 2
            frames += frame(HEADERS, END_HEADERS, self.last, HPACK_POST)
            if cancelled:
                frames += frame(RESET, 0, self.last, struct.pack("!I", CANCEL))
        self.socket.sendall(frames)
        return self.last

    def finish(self, call: int) -> str:
        """Ends a call, and returns its outcome."""
        try:
            self.socket.sendall(frame(DATA_FRAME, END_STREAM, call))
            while True:
                head = receive(self.socket, 9)
                kind, _, stream = struct.unpack("!BBI", head[3:])
                payload = receive(self.socket, int.from_bytes(head[:3], "big"))
                if stream == call and kind == DATA_FRAME:
                    return "works" if payload == bytes(5) else repr(payload)
                if stream == call and kind == RESET:
                    return f"reset {int.from_bytes(payload, 'big')}"
        except (OSError, EOFError) as error:
            return type(error).__name__


@contextlib.contextmanager
def small_share(run: Run) -> Iterator[int]:
    """Gives the peer of `vault/client` few open files, and yields the connections that one pod may have."""
    source, other, far = (run.pods[f"vault/{name}"] for name in ("client", "near", "far"))
    node, usual = source.node, source.node.peer

    def restart(peer: Process) -> None:
        node.peer.kill()
        node.peer = peer
        peer.start()
        run.cluster.apply()
        run.becomes("after the peer's restart", direct(other, far) + direct(far, source), "encrypted", 30)

    try:
        restart(Process(usual.netns, usual.log, ["prlimit", f"--nofile={OPEN_FILES}", *usual.command]))
        yield int(node.metric("meshgate_limit", 'resource="connections"')) // 2
    finally:
        restart(usual)


@check()
def pod_share(run: Run) -> None:
    """One pod gets half of the peer's connections, and other pods go on."""
    source, other, far = (run.pods[f"vault/{name}"] for name in ("client", "near", "far"))
    with small_share(run) as share, contextlib.ExitStack() as stack:
        held = [stack.enter_context(run.open(source, far.at("tcp", 6 if index % 2 else 4))) for index in range(share)]
        run.did(f"gave the peer {OPEN_FILES} open files, and opened {share} connections from {source}")
        run.equal("those that fail", [reply.error for one in held if (reply := one.call()).error], [])
        reply = client.call(source.netns, far.at("tcp"), 2)
        run.equal("one more waits, as at a full backlog", reply.error, "TimeoutError")
        run.eventually("the log names the limit", lambda: "over_limit" not in source.node.peer.log.read_text())
        run.expect("another pod of the node", direct(other, far), "encrypted")
        held[0].socket.close()
        run.eventually("closing one makes room", lambda: client.call(source.netns, far.at("tcp"), run.timeout).error, 5)


@check()
def stream_share(run: Run) -> None:
    """A pod's HTTP/2 streams are refused beyond its share, while its open ones and other pods go on."""
    source, other, far = (run.pods[f"vault/{name}"] for name in ("client", "near", "far"))
    with serving_grpc(run, [far]), small_share(run) as share:
        publish(run, [far])
        with client.connect(source.netns, GRPC, 10 * run.timeout) as stream:
            channel = Channel(stream)
            first = channel.begin(1)
            run.equal("a call beyond the share", channel.finish(channel.begin(100 + share)), f"reset {REFUSED_STREAM}")
            refused = source.node.metric("meshgate_client_limits_reached_total", 'limit="pod_share"')
            run.must("a metric names the limit", refused > 0, refused)
            run.eventually("the log names it", lambda: "pod_share" not in source.node.peer.log.read_text())
            run.expect("another pod of the node", direct(other, far), "encrypted")
            run.equal("the first call", channel.finish(first), "works")


@check()
def busy_pod(run: Run) -> None:
    """The limits for the internet close no connection of an enrolled pod. A flood only slows it down."""
    source, far = run.pods["vault/client"], run.pods["vault/far"]
    with serving_grpc(run, [far]):
        publish(run, [far])
        with client.connect(source.netns, HTTP, 10 * run.timeout) as unused, client.connect(source.netns, GRPC, 10 * run.timeout) as stream:
            connected = time.monotonic()
            channel = Channel(stream)
            first = channel.begin(1)
            run.equal("the last of 130 open calls", channel.finish(channel.begin(129)), "works")
            channel.begin(6000, cancelled=True)
            run.equal("a call after 6,000 cancelled ones", channel.finish(channel.begin(1)), "works")
            began = time.monotonic()
            stream.sendall(frame(SETTINGS, 0, 0) * 10_000)
            run.equal("the first call, after 10,000 control frames", channel.finish(first), "works")
            took = time.monotonic() - began
            run.must("the flood is slowed down", took > 0.5, took)
            time.sleep(max(0, connected + 12 - time.monotonic()))
            unused.sendall(b"GET / HTTP/1.1\r\nhost: api\r\n\r\n")
            run.equal("a connection that is first used after 12 s", unused.recv(12), b"HTTP/1.1 200")
