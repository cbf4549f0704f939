"""The checks. Each is a function that the decorator `check` registers."""
