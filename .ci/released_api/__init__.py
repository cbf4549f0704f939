"""Describes the public API of a workspace's libraries, and compares it with the record of a release. See `.ci/api`."""
