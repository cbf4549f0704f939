"""Requests without a load tool: for probes, idle connections and slow proxies."""

import contextlib
import http.client
import socket
import time

from rows.workload import HOST, Address, Workload
from testkit import Failure
from testkit.tls import unverified_client

IP_BIND_ADDRESS_NO_PORT = 24
ERRORS = (OSError, http.client.HTTPException)
TLS = unverified_client()


def get(address: Address, path: str, tls: bool = False, host: str = HOST,
        source: str = "127.0.0.1", headers: dict[str, str] | None = None) -> tuple[socket.socket, bytes]:
    """Returns a connection that is still open, and the body of its first response, which must be a 200."""
    connection = socket.socket()
    try:
        connection.settimeout(5)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
        connection.bind((source, 0))
        connection.connect(address)
        if tls:
            connection = TLS.wrap_socket(connection, server_hostname=HOST)
        lines = "".join(f"{name}: {value}\r\n" for name, value in (headers or {}).items())
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {host}\r\n{lines}\r\n".encode())
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            if response.status != 200:
                raise http.client.HTTPException(f"status {response.status}")
            return connection, response.read()
    except BaseException:
        connection.close()
        raise


def serves(address: Address, workload: Workload) -> bool:
    """Whether a request for the last route gets the backend's response."""
    target = workload.targets()[-1]
    try:
        connection, body = get(address, target.path, workload.listener == "HTTPS", target.host, headers=workload.headers)
    except ERRORS:
        return False
    connection.close()
    return len(body) == workload.body


def status(address: Address, path: str, headers: dict[str, str]) -> int:
    """The status of the response to one request without TLS."""
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=30)) as connection:
        connection.request("GET", path, headers={"Host": HOST, **headers})
        return connection.getresponse().status


def check_response(connection: http.client.HTTPConnection, workload: Workload) -> None:
    """Reads a response, and fails unless it is the backend's."""
    response = connection.getresponse()
    body = response.read()
    if len(body) != workload.body or response.status != 200:
        raise Failure(f"{connection.host} responded with status {response.status}: {body[:100]!r}")


def request_every_rule(address: Address, workload: Workload) -> None:
    """Sends one request to each rule."""
    with contextlib.closing(http.client.HTTPConnection(*address, timeout=30)) as connection:
        for target in workload.targets():
            connection.request("GET", target.path, headers={"Host": target.host})
            check_response(connection, workload)


def send_waves(address: Address, workload: Workload, requests: int) -> None:
    """Sends a request on every connection at once, again and again. After each wave, the proxy rests for as long as that took."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(contextlib.closing(http.client.HTTPConnection(*address, timeout=60)))
                       for _ in range(workload.connections)]
        for sent in range(0, requests, len(connections)):
            begun = time.monotonic()
            wave = connections[:requests - sent]
            for connection in wave:
                connection.request("GET", workload.path, headers={"Host": HOST, **workload.headers})
            for connection in wave:
                check_response(connection, workload)
            time.sleep(time.monotonic() - begun)
