"""What the Python benchmarks, fault tests and conformance scripts share. See docs/contributing.md."""


class Failure(Exception):
    """A step did not succeed, so the test or measurement cannot go on."""
