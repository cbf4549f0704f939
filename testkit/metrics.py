"""Reads a peer's metrics."""

import contextlib
import http.client

from testkit.peers import METRICS_PORT

# Values by the name of the series with its labels.
Metrics = dict[str, float]


def parse(text: str) -> Metrics:
    lines = (line.rpartition(" ") for line in text.splitlines() if line and not line.startswith("#"))
    return {series: float(value) for series, _, value in lines}


def scrape(address: str) -> Metrics:
    with contextlib.closing(http.client.HTTPConnection(address, METRICS_PORT, timeout=10)) as connection:
        connection.request("GET", "/metrics")
        response = connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(f"the metrics of {address} have status {response.status}")
        return parse(response.read().decode())


def total(metrics: Metrics, name: str, *labels: str) -> float:
    """The sum of a metric's series that have all of these labels, each written as `key="value"`."""
    return sum(value for series, value in metrics.items()
               if series.partition("{")[0] == name and all(label in series for label in labels))
