"""Two nodes with pods, peers and helpers in private namespaces, and the checks that `chaos/ambient` runs on them."""
