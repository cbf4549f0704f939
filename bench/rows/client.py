"""Single requests: for probes, metrics and connections that then stay idle."""

import http.client
import socket
import ssl

from rows.workload import HOST, Address, Workload

IP_BIND_ADDRESS_NO_PORT = 24
ERRORS = (OSError, http.client.HTTPException)

# The only servers in the private network are the benchmark's own, with a self-signed certificate.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE
TLS.set_alpn_protocols(["http/1.1"])


def get(address: Address, path: str, tls: bool = False, host: str = HOST,
        source: str = "127.0.0.1") -> tuple[socket.socket, bytes]:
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
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode())
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            if response.status != 200:
                raise http.client.HTTPException(f"status {response.status}")
            return connection, response.read()
    except BaseException:
        connection.close()
        raise


def serves(address: Address, workload: Workload, host: str = HOST) -> bool:
    """Whether a request gets the backend's response."""
    try:
        connection, body = get(address, workload.path, workload.listener == "HTTPS", host)
    except ERRORS:
        return False
    connection.close()
    return len(body) == workload.body


def metrics(address: Address) -> dict[str, float]:
    """A peer's metrics, by name with labels."""
    connection, body = get(address, "/metrics")
    connection.close()
    lines = (line.rpartition(" ") for line in body.decode().splitlines() if line and not line.startswith("#"))
    return {name: float(value) for name, _, value in lines}


def total(values: dict[str, float], start: str) -> float:
    """The sum of the metrics whose name and labels start so."""
    return sum(value for name, value in values.items() if name.startswith(start))
