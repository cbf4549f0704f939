"""A service of `strict-mode`: chain.py NAME [NEXT]. It responds to a POST with its name and the response of NEXT.

It keeps its connections to NEXT for ever and never retries, so a single reset shows as a failed request.
"""

import http.client
import http.server
import queue
import signal
import sys
import threading
import time

PORT = 8080
DRAIN_SECONDS = 5

# First in, first out, so that every connection is used while its server drains.
idle: queue.SimpleQueue[http.client.HTTPConnection] = queue.SimpleQueue()
draining = threading.Event()


def call(host: str) -> str:
    try:
        connection = idle.get_nowait()
    except queue.Empty:
        connection = http.client.HTTPConnection(host, timeout=15)
    try:
        connection.request("POST", "/")
        body = connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return repr(error)
    idle.put(connection)
    return body


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = " ".join([sys.argv[1], *map(call, sys.argv[2:])]).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        if draining.is_set():
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: draining.set())
    threading.Thread(target=http.server.ThreadingHTTPServer(("", PORT), Handler).serve_forever, daemon=True).start()
    draining.wait()
    time.sleep(DRAIN_SECONDS)


if __name__ == "__main__":
    main()
