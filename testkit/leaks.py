"""What the soaks count as a leak."""

import dataclasses

from testkit import process

# What a process may gain without a leak: allocators keep some memory, and pools some connections.
MORE_MIB = 4.0
MORE_SHARE = 0.1
MORE_DESCRIPTORS = 8
ALLOWANCE = f"{MORE_MIB:g} MiB or {MORE_SHARE:.0%}, and {MORE_DESCRIPTORS} descriptors"


@dataclasses.dataclass(frozen=True)
class Usage:
    mib: float
    descriptors: int

    def __str__(self) -> str:
        return f"{self.mib:.1f} MiB, {self.descriptors} descriptors"

    def exceeds(self, base: "Usage") -> bool:
        return self.mib > base.mib + max(MORE_MIB, MORE_SHARE * base.mib) or self.descriptors > base.descriptors + MORE_DESCRIPTORS


def usage(pid: int) -> Usage:
    """Pages of files are left out, because other programs push them out of memory."""
    return Usage(process.memory(pid, "RssAnon") / 2**20, process.descriptors(pid))
