"""The requests that conformance/waf sends both through meshgate and to Coraza's middleware. The markers are harmless textbook strings."""

import json
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

SCRIPT = "<script>alert(1)</script>"
MARKERS = {"a script": SCRIPT, "SQL": "1' OR '1'='1", "a file's path": "../../etc/passwd"}
ORDINARY = {"words": "red shoes, size 42", "accents": "Zoë bought crème brûlée"}
FORM = "application/x-www-form-urlencoded"
JSON = "application/json"


@dataclass(frozen=True)
class Request:
    target: str = "/cart"
    method: str = "GET"
    headers: list[tuple[str, str]] = field(default_factory=list)
    body: bytes | None = None
    chunked: bool = False


@dataclass(frozen=True)
class Case:
    name: str
    request: Request
    status: int


def post(content_type: str, body: str | bytes, target: str = "/cart", chunked: bool = False) -> Request:
    return Request(target, "POST", [("Content-Type", content_type)], body.encode() if isinstance(body, str) else body, chunked)


def multipart(note: str, filename: str = "photo.png") -> Request:
    """A form with a text field and a file. The file makes the body invalid as UTF-8."""
    part = '--part\r\nContent-Disposition: form-data; name="{}"'
    text = f'{part.format("note")}\r\n\r\n{note}\r\n{part.format("file")}; filename="{filename}"\r\nContent-Type: image/png\r\n\r\n'
    return post("multipart/form-data; boundary=part", text.encode() + b"\x89PNG\xff\xfe\r\n--part--\r\n")


def places(value: str) -> dict[str, Request]:
    """One request for each place that can carry the value."""
    form = urlencode({"page": 1, "note": value})
    return {
        "the query": Request(f"/cart?{form}"),
        "a cookie": Request(headers=[("Cookie", f"theme=dark; note={quote(value)}")]),
        "a second Cookie line": Request(headers=[("Cookie", "theme=dark"), ("Cookie", f"note={quote(value)}")]),
        "a form": post(FORM, form),
        "a chunked form": post(FORM, form, chunked=True),
        "a multipart form": multipart(value),
        "JSON": post(JSON, json.dumps({"items": [{"id": 7, "note": value}]}, ensure_ascii=False)),
    }


CASES = [
    *(Case(f"{name} in {place}", request, 200) for name, value in ORDINARY.items() for place, request in places(value).items()),
    *(Case(f"{name} in {place}", request, 403) for name, value in MARKERS.items() for place, request in places(value).items()),
    Case("a plain GET", Request(), 200),
    Case("an empty POST", post(FORM, ""), 200),
    Case("an ordinary Referer", Request(headers=[("Referer", "https://shop.example/products/7?page=2")]), 200),
    Case("a script in Referer", Request(headers=[("Referer", SCRIPT)]), 403),
    Case("a script in User-Agent", Request(headers=[("User-Agent", SCRIPT)]), 403),
    Case("a scanner's User-Agent", Request(headers=[("User-Agent", "sqlmap/1.0")]), 403),
    Case("a script in a repeated parameter", Request(f"/cart?q=shoes&q={quote(SCRIPT)}"), 403),
    Case("a script after 100 kB of a form", post(FORM, urlencode({"text": "a" * 100_000, "note": SCRIPT})), 403),
    Case("a script in XML", post("application/xml", "<note>&lt;script&gt;alert(1)&lt;/script&gt;</note>"), 403),
    Case("an uploaded PHP file", multipart("hello", "test.php"), 403),
    Case("a hidden file", Request("/.git/config"), 403),
    Case("a hidden file, percent-encoded", Request("/%2egit/config"), 403),
    Case("broken JSON", post(JSON, '{"items":'), 400),
    Case("an unlisted content type", post("application/x-unknown", "hello"), 403),
    *(Case(f"the method {method}", Request(method=method, body=b""), 403) for method in ("PUT", "PATCH", "DELETE")),
]


@dataclass(frozen=True)
class Difference:
    """A request whose status differs from the middleware's, because meshgate normalizes or refuses it before it asks the WAF."""

    name: str
    request: Request
    status: int
    middleware_status: int


DOT_SEGMENTS = Request("/static/../cart")
DIFFERENCES = [
    Difference("dot segments are resolved first", DOT_SEGMENTS, 200, 403),
    Difference("dot segments with an escaped slash are refused first", Request("/static/..%2fcart"), 400, 403),
    Difference("two Content-Type lines are joined", Request("/cart", "POST", [("Content-Type", FORM), ("Content-Type", JSON)], b"note=shoes"), 403, 400),
]
