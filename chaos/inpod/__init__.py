"""Two nodes with pods, peers and helpers in private namespaces, and the checks that `chaos/ambient` runs on them."""

import sys
from pathlib import Path

# For testkit, so that a user of this package needs only chaos/ in its path.
sys.path.append(str(Path(__file__).resolve().parents[2]))
