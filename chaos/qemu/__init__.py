"""The virtual machine of `chaos/vm`. `init.sh` and `guest.py` run inside it, and the other modules on the host."""

import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
# For testkit.
sys.path.append(str(CHECKOUT))
