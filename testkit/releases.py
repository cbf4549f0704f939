"""The releases that this version stays compatible with."""

COMMITS = {"0.1.0": "478815a", "0.2.0": "3feb24a1", "0.3.0": "a7564286"}
