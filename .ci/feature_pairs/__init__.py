"""The parts of .ci/pairs.

`worlds` makes a `model` from a seed, and `requests` chooses what clients send. `oracle` and `findings` say what must
happen. They follow the guides and the reference, and must not be derived from meshgate's code or output.
"""
