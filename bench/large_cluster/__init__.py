"""The parts of bench/large-cluster."""
