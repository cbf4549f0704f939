"""The application in every pod. Its sockets are in the pod's namespace, and its threads are this process's.

Every reply starts with the pod's name and the client's address as the pod sees it.

TCP    the server speaks first. Then `reset` resets the connection, `mirror` sends everything back once the client has
       closed its half, `finish` closes the server's half and reads on, and any other line is echoed
HTTP   the body ends with the path. That of `/endless` is one line, and then stays open
UDP    the reply ends with the datagram
"""

import contextlib
import io
import select
import socket
import struct
import threading

from inpod.netns import Netns

HTTP, TCP, OTHER_TCP, EXEMPT_TCP, PROBE, CLOSED = 8080, 7000, 7001, 9090, 8081, 7999
UDP, OTHER_UDP, EXEMPT_UDP = 5300, 5301, 8125


def reset(stream: socket.socket) -> None:
    """Makes closing the socket send a reset."""
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


class Server:
    def __init__(self, name: str, netns: Netns) -> None:
        self.name = name
        # How each TCP connection ended, by the last line that was echoed on it.
        self.endings: dict[str, str] = {}
        self.streams: set[socket.socket] = set()
        self.sockets: dict[int, socket.socket] = {}
        ports = [(socket.SOCK_STREAM, port) for port in (HTTP, TCP, OTHER_TCP, EXEMPT_TCP, PROBE)]
        ports += [(socket.SOCK_DGRAM, port) for port in (UDP, OTHER_UDP, EXEMPT_UDP)]
        with netns.entered():
            for kind, port in ports:
                # Both families on one socket, as most servers have it.
                bound = socket.socket(socket.AF_INET6, kind)
                bound.bind(("::", port))
                bound.setblocking(False)
                if kind == socket.SOCK_STREAM:
                    bound.listen(128)
                self.sockets[bound.fileno()] = bound
        self.stop, self.stopped = socket.socketpair()
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()

    def close(self) -> None:
        self.stop.close()
        self.thread.join()
        for bound in (self.stopped, *self.sockets.values()):
            bound.close()
        for stream in self.streams.copy():
            with contextlib.suppress(OSError):
                reset(stream)
                stream.shutdown(socket.SHUT_RDWR)

    def greeting(self, client: str) -> bytes:
        return f"{self.name} {client.removeprefix('::ffff:')} ".encode()

    def serve(self) -> None:
        poll = select.poll()
        for descriptor in (self.stopped.fileno(), *self.sockets):
            poll.register(descriptor, select.POLLIN)
        while True:
            for descriptor, _ in poll.poll():
                bound = self.sockets.get(descriptor)
                if bound is None:
                    return
                with contextlib.suppress(OSError):
                    if bound.type == socket.SOCK_DGRAM:
                        datagram, client = bound.recvfrom(65536)
                        bound.sendto(self.greeting(client[0]) + datagram, client)
                    else:
                        stream, client = bound.accept()
                        self.streams.add(stream)
                        threading.Thread(target=self.talk, args=(stream, self.greeting(client[0])), daemon=True).start()

    def talk(self, stream: socket.socket, greeting: bytes) -> None:
        with contextlib.suppress(OSError), stream, stream.makefile("rb") as reader:
            (self.http if stream.getsockname()[1] == HTTP else self.lines)(stream, reader, greeting)
        self.streams.discard(stream)

    def http(self, stream: socket.socket, reader: io.BufferedReader, greeting: bytes) -> None:
        while request := reader.readline():
            while reader.readline().strip():
                pass
            if request.startswith(b"GET /endless "):
                stream.sendall(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n%b\n\r\n" % (len(greeting) + 1, greeting))
                continue
            body = greeting + request.partition(b" /")[2].partition(b" ")[0]
            stream.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))

    def lines(self, stream: socket.socket, reader: io.BufferedReader, greeting: bytes) -> None:
        last, ending = b"", "closed"
        try:
            stream.sendall(greeting + b"\n")
            for line in reader:
                if line == b"reset\n":
                    reset(stream)
                    break
                if line == b"mirror\n":
                    stream.sendall(reader.read())
                elif line == b"finish\n":
                    stream.shutdown(socket.SHUT_WR)
                    ending = f"closed after {len(reader.read())} bytes"
                else:
                    last = line
                    stream.sendall(line)
        except ConnectionResetError:
            ending = "reset"
        self.endings[last.decode(errors="replace").strip()] = ending
