"""Tests `meshctl diff` by mutation: it must report whatever two peers do differently. .ci/live-diff runs it."""
