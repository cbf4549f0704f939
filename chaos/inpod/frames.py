"""Raw HTTP/2 frames, for checks that send what a library would not."""

import socket
import struct

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA_FRAME, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, END_HEADERS = 1, 4
INITIAL_WINDOW_SIZE = 4
HPACK_POST = b"\x83\x86\x84\x01\x03api"
HPACK_OK = b"\x88"
REFUSED_STREAM, CANCEL = 7, 8


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack("!BBI", kind, flags, stream) + payload


def receive(stream: socket.socket, size: int) -> bytes:
    received = b""
    while len(received) < size:
        if not (more := stream.recv(size - len(received))):
            raise EOFError
        received += more
    return received
