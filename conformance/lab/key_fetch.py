"""The keys that the test cluster's gateways hold, and those that they give to each other."""

import json
import pathlib
import socket
import ssl
import struct
import tempfile

from mesh import Lab
from testkit.peers import SYNC_PORT

RUN = "/run/meshgate"
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS = 1, 4


def held(lab: Lab, node: str) -> set[str]:
    """The hashes of the keys in a node's run folder."""
    return {name.split(".")[0] for name in lab.cluster("enter", node, "ls", f"{RUN}/keys/{node}").split()}


def client_of(lab: Lab, node: str) -> ssl.SSLContext:
    identity = json.loads(lab.cluster("enter", node, "cat", f"{RUN}/identity.json"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=identity["roots"])
    context.set_alpn_protocols(["meshgate-sync/1"])
    with tempfile.TemporaryDirectory() as folder:
        pair = pathlib.Path(folder, "node.pem")
        pair.write_text(f"{identity['certificate']}\n{identity['key']}")
        context.load_cert_chain(pair)
    return context


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def given(lab: Lab, by: str, to: str, hashes: set[str]) -> set[str]:
    """Calls FetchKeys with the certificate of the node `to`. gRPC clients cannot offer the mesh's ALPN name."""
    headers = {":method": "POST", ":scheme": "http", ":authority": "peer", ":path": "/meshgate.replication.v1.Mesh/FetchKeys",
               "content-type": "application/grpc", "te": "trailers"}
    block = b"".join(bytes([0, len(name), *name.encode(), len(value), *value.encode()]) for name, value in headers.items())
    message = b"".join(b"\x0a\x20" + bytes.fromhex(one) for one in hashes)
    with client_of(lab, to).wrap_socket(socket.create_connection((lab.nodes[by], SYNC_PORT), 10)) as stream:
        stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, b"") + frame(HEADERS, END_HEADERS, 1, block)
                       + frame(DATA, END_STREAM, 1, struct.pack(">BI", 0, len(message)) + message))
        reader = stream.makefile("rb")
        body = b""
        while True:
            length, kind, flags, _ = struct.unpack(">3sBBI", reader.read(9))
            payload = reader.read(int.from_bytes(length, "big"))
            if kind == DATA:
                body += payload
            if kind == HEADERS and flags & END_STREAM:
                return {one for one in hashes if bytes.fromhex(one) in body}
