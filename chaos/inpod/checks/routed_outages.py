"""Requests on an implicit route outlive the outages that relayed connections do, and arrive once."""

import contextlib
import select
import socket
import time

from inpod import client
from inpod.check import Run, check
from inpod.checks.endings import UPGRADE, Fixture, prepared
from inpod.checks.implicit_routes import HTTP, publish
from inpod.checks.outages import IDLE_TIMEOUT, UDP, count, counted
from inpod.checks.versions import old_program, replace
from inpod.pod import Pod

POST = b"POST / HTTP/1.1\r\nhost: api\r\ncontent-length: 0\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\n"
# Seconds to wait for a socket.
TIMEOUT = 40


def read_head(stream: socket.socket) -> bytes:
    head = b""
    while not head.endswith(b"\r\n\r\n") and (byte := stream.recv(1)):
        head += byte
    return head


class Service:
    """One server behind an implicit route. The check holds the sockets of both ends."""

    def __init__(self, fixture: Fixture, server: Pod) -> None:
        self.fixture = fixture
        self.listener = fixture.stack.enter_context(fixture.listen(server, HTTP))
        self.listener.settimeout(TIMEOUT)
        publish(fixture.run, [server])

    def request(self, head: bytes = POST) -> socket.socket:
        near = self.fixture.stack.enter_context(client.connect(self.fixture.client.netns, HTTP, TIMEOUT))
        near.sendall(head)
        return near

    def respond(self, head: bytes = OK) -> socket.socket:
        """Responds to the next request. A dial that has timed out may leave a connection without one."""
        while True:
            far = self.fixture.stack.enter_context(self.listener.accept()[0])
            far.settimeout(TIMEOUT)
            with contextlib.suppress(ConnectionResetError):
                if read_head(far):
                    far.sendall(head)
                    return far

    def open(self, request: bytes = POST, response: bytes = OK) -> tuple[socket.socket, socket.socket]:
        """The client's and the server's socket, after the response head."""
        near = self.request(request)
        far = self.respond(response)
        read_head(near)
        return near, far


@check()
def routed_outage(run: Run) -> None:
    """An open response, a WebSocket and a new POST outlive blocked UDP and a partition."""
    with prepared(run) as fixture:
        service = Service(fixture, fixture.servers[1])
        response = service.open()
        websocket = service.open(b"GET / HTTP/1.1\r\nhost: api\r\n" + UPGRADE, b"HTTP/1.1 101 Switching Protocols\r\n" + UPGRADE)
        directions = [response, websocket, websocket[::-1]]

        def must_go_on(post: socket.socket) -> None:
            for _, sender in directions:
                sender.sendall(b"x")
            run.equal("what the open streams get", [reader.recv(1) for reader, _ in directions], [b"x"] * 3)
            service.respond(OK + b"done")
            run.equal("the response to the POST", read_head(post)[:12], OK[:12])

        with run.cluster.cut(UDP):
            run.broke("blocked UDP between the nodes")
            must_go_on(service.request())
        with run.cluster.cut():
            run.broke("dropped all packets between the nodes")
            post = service.request()
            run.eventually("both ends wait", lambda: min(count(run, "waiting")) < 2, IDLE_TIMEOUT + 10)
        must_go_on(post)
        run.equal("further requests at the server", select.select([service.listener], [], [], 3)[0], [])
        for reader, sender in directions[1:]:
            sender.sendall(b"bye")
            sender.shutdown(socket.SHUT_WR)
            run.equal("the WebSocket's last bytes", client.read_all(reader), b"bye")


@check()
def routed_backlog(run: Run) -> None:
    """Requests wait for a server whose backlog is full, but not for a closed port."""
    with prepared(run) as fixture:
        for server in fixture.servers:
            service = Service(fixture, server)
            service.listener.listen(1)
            clients = []
            for _ in range(6):
                clients.append(service.request())
                time.sleep(0.1)
            run.broke(f"let {server} accept nothing for 4 s")
            run.equal("early responses", len(select.select(clients, [], [], 4)[0]), 0)
            service.listener.listen(100)
            for _ in clients:
                service.respond(OK + b"done")
            run.equal("the responses", {read_head(near)[:12] for near in clients}, {OK[:12]})
            service.listener.close()
            run.equal("the response once the port is closed", read_head(service.request())[:12], b"HTTP/1.1 503")


@check(short=False)
def routed_removal(run: Run) -> None:
    """A response does not wait for a node whose pod is gone."""
    with prepared(run) as fixture:
        near, _ = Service(fixture, fixture.servers[1]).open()
        with counted(run, "lost_total", "pod_gone", [1, 0]), run.cluster.cut():
            run.eventually("the response waits", lambda: count(run, "waiting")[0] < 1, IDLE_TIMEOUT + 10)
            run.cluster.delete_pod(fixture.servers[1])
            run.cluster.publish()
            run.broke("deleted the server during a partition")
            run.must("the response ends", select.select([near], [], [], TIMEOUT)[0], near)


@check(short=False)
def routed_old_peer(run: Run) -> None:
    """Requests reach a node whose peer cannot resume them."""
    old = old_program(run.cluster)
    node = run.cluster.nodes[1]
    with prepared(run) as fixture, contextlib.ExitStack() as cleanup:
        service = Service(fixture, fixture.servers[1])
        cleanup.callback(replace, run.cluster, fixture.stack, "peer", node, run.cluster.folder / "meshgate")
        replace(run.cluster, cleanup, "peer", node, old)
        run.did("rolled the server's peer back")
        run.equal("the responses", [service.open(response=OK + b"done")[0].recv(4) for _ in range(5)], [b"done"] * 5)
        run.equal("further requests at the server", select.select([service.listener], [], [], 1)[0], [])
