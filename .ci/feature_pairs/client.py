"""Sends the requests of one world to a peer, and logs its users in."""

import base64
import http.client
import json
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, urlencode, urlsplit

from feature_pairs.mocks import Mocks
from feature_pairs.model import ADMIN, INTRUDER, PLAIN_HEADER, Method, Request, World, misspelt
from feature_pairs.oracle import CLOSED
from feature_pairs.requests import is_grpc
from testkit.objects import Object

OVERRIDE_HEADERS = ("x-http-method-override", "x-http-method", "x-method-override")
PAGE_LOAD = {"accept": "text/html", "sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}
GRPC_STATUSES = {"7": 403, "12": 404, "16": 401}


@dataclass
class Response:
    # For a refused gRPC call, the HTTP status that corresponds to its grpc-status.
    status: int
    text: str
    headers: http.client.HTTPMessage = field(default_factory=http.client.HTTPMessage)

    @property
    def seen(self) -> Object | None:
        """The backend's name, and the path and headers that it got."""
        return json.loads(self.headers.get("x-seen", "null"))

    @property
    def cookies(self) -> str:
        return "; ".join(line.partition(";")[0] for line in self.headers.get_all("set-cookie", []) if "max-age=0" not in line.lower())


class Client:
    """Users share connections, so an identity that outlives its request shows too."""

    def __init__(self, world: World, address: str, mocks: Mocks) -> None:
        self.world = world
        self.address = address
        self.mocks = mocks
        self.sessions: dict[str, str] = {}
        self.connections: dict[tuple[str, int], http.client.HTTPConnection] = {}

    def close(self) -> None:
        for connection in self.connections.values():
            connection.close()

    def credential(self, method: Method, owner: str) -> str:
        if method == "basicAuth":
            return "Basic " + base64.b64encode(f"{ADMIN if owner == INTRUDER else owner}:password-{owner}".encode()).decode()
        if method == "apiKeys":
            return f"Bearer key-{owner}" if "key-as-bearer" in self.world.features else f"key-{owner}"
        if method == "jwt":
            return f"Bearer {self.mocks.tokens[owner]}"
        return self.sessions[owner] if method == "oidc" else f"ticket-{owner}"

    def headers(self, request: Request) -> dict[str, str]:
        headers = {self.world.credential_headers[method]: self.credential(method, owner) for method, owner in request.credentials}
        if request.forged:
            for name in (*self.world.identity_headers, *map(misspelt, self.world.identity_headers), PLAIN_HEADER):
                headers[name.title()] = headers[name.replace("-", "_")] = request.forged
        if request.override:
            headers[OVERRIDE_HEADERS[self.world.seed % len(OVERRIDE_HEADERS)]] = request.override
        if is_grpc(self.world, request):
            headers["content-type"] = "application/grpc"
        return headers | {"host": request.host}

    def send(self, request: Request, more_headers: dict[str, str] | None = None) -> Response:
        key = request.address, request.port
        if key not in self.connections:
            self.connections[key] = http.client.HTTPConnection(self.address, request.port, 30, (request.address, 0))
        connection = self.connections[key]
        try:
            connection.request(request.method, request.path, headers=self.headers(request) | (more_headers or {}))
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
        except ConnectionError as error:
            connection.close()
            return Response(CLOSED, str(error))
        status = GRPC_STATUSES.get(response.headers.get("grpc-status", ""), response.status)
        return Response(status, " ".join(response.headers.get("grpc-message", text).split())[:100], response.headers)

    def log_in(self, user: str, page: Request) -> bool:
        """Loads a page without a session, and completes the login to which it redirects."""
        redirect = self.send(page, PAGE_LOAD)
        query = dict(parse_qsl(urlsplit(redirect.headers.get("location", "")).query))
        if "state" not in query:
            return False
        result = urlencode({"code": f"{user}:{query['nonce']}", "state": query["state"]})
        callback = page._replace(path=f"{urlsplit(query['redirect_uri']).path}?{result}")
        if cookies := self.send(callback, PAGE_LOAD | {"cookie": redirect.cookies}).cookies:
            self.sessions[user] = cookies
            self.sessions[INTRUDER] = f"{cookies[:-20]}AAAAAAAA{cookies[-12:]}"
        return bool(cookies)
