"""What Linux allows the ends of a TCP connection to see on a network without loss.

The model has no clock. It decides from the calls that both ends have made, and from a socket's queues just before it closed.
Where those leave a race open, it allows both results.
"""

import dataclasses

# This much unread data always fits into the receiver's socket, so it arrives once it is sent.
ALWAYS_FITS = 16384
EOF = "end of stream"


class Difference(Exception):
    """A result that the plain network does not allow. Differences of one kind are reported together."""

    def __init__(self, kind: str, detail: str = "") -> None:
        super().__init__(f"{kind}: {detail}" if detail else kind)
        self.kind = kind


@dataclasses.dataclass(frozen=True)
class Queues:
    """In bytes. A FIN counts as one in the first two."""

    unacknowledged: int = 0
    unsent: int = 0
    unread: int = 0


class End:
    other: End

    def __init__(self) -> None:
        self.written = 0
        self.read = 0
        self.shut_down = False
        self.closed = False
        self.removed = False
        # It certainly closed with a reset.
        self.aborted = False
        # A socket reports a reset once. Afterwards reads give the end of the stream, and writes EPIPE.
        self.saw_error = False
        self.saw_eof = False
        # What reaches the other end whatever happens after the close: bytes, a FIN, and one of FIN and reset.
        self.bytes_delivered = 0
        self.fin_delivered = False
        self.end_delivered = False

    def close(self, queues: Queues, abort: bool) -> None:
        fits = self.written - self.other.read <= ALWAYS_FITS
        at_risk = queues.unsent if fits else queues.unacknowledged
        self.closed = True
        self.aborted = abort or queues.unread > 0
        self.bytes_delivered = min(self.written, self.written + self.shut_down - at_risk)
        self.fin_delivered = self.shut_down and not at_risk
        self.end_delivered = self.fin_delivered or (not at_risk and (fits or self.aborted))

    @property
    def may_send_fin(self) -> bool:
        return self.shut_down or (self.closed and not self.aborted)

    @property
    def cut_off(self) -> bool:
        """Its pod was removed with data or the FIN still in the socket. The other end hears nothing more, or a reset."""
        return self.removed and not self.end_delivered

    @property
    def may_send_reset(self) -> bool:
        return self.aborted or self.cut_off or (self.closed and self.other.written > self.read)

    @property
    def may_see_econnreset(self) -> bool:
        """A reset that follows a FIN gives EPIPE."""
        return self.other.may_send_reset and not (self.saw_error or self.saw_eof or self.other.fin_delivered)

    @property
    def read_must_return(self) -> bool:
        if self.other.cut_off:
            return self.read < self.other.bytes_delivered
        return self.read < self.other.written or self.other.shut_down or self.other.closed

    def progress(self) -> str:
        return f"after {self.read} of {self.other.written} bytes"

    def received(self, count: int) -> None:
        self.read += count
        if self.read > self.other.written:
            raise Difference("bytes that nobody sent", self.progress())

    def read_ended(self, result: str) -> None:
        complete = self.other.may_send_fin and self.read == self.other.written
        if result == EOF and not (complete or self.saw_error):
            raise Difference("false clean end", self.progress())
        if self.read < self.other.bytes_delivered:
            kind = "lost bytes of a removed pod" if self.other.removed else "lost bytes"
            raise Difference(kind, f"{result} {self.progress()}, of which {self.other.bytes_delivered} had to arrive")
        if result == EOF:
            self.saw_eof = True
        elif result == "ECONNRESET" and self.may_see_econnreset:
            self.saw_error = True
        else:
            raise Difference(f"read fails with {result}", self.progress())

    def write_failed(self, error: str) -> None:
        broken_pipe = self.saw_error or (self.other.may_send_reset and self.other.may_send_fin)
        if not {"EPIPE": broken_pipe, "ECONNRESET": self.may_see_econnreset}.get(error):
            raise Difference(f"write fails with {error}", f"after {self.written} bytes")
        # A first error of EPIPE means that a FIN has arrived, so it does not excuse a short stream.
        self.saw_error |= error == "ECONNRESET"

    def shutdown_failed(self, error: str) -> None:
        if error != "ENOTCONN" or not self.other.may_send_reset:
            raise Difference(f"shutdown fails with {error}")
