"""What an idle enrolled pod costs."""

import time

from inpod.check import Run, check

PODS, TARGET_KIB = 50, 64


@check(short=False)
def memory(run: Run) -> None:
    """Prints the memory of peer and helper for an idle enrolled pod."""
    cluster, node = run.cluster, run.cluster.nodes[0]
    processes = {"peer": node.peer, "helper": node.helper}

    def measure() -> dict[str, tuple[int, int]]:
        cluster.apply()
        time.sleep(4)
        return {name: (process.anonymous_kib(), process.descriptors()) for name, process in processes.items()}

    # New processes have no freed memory from earlier checks to reuse.
    for process in processes.values():
        process.kill()
        process.start()
    before = measure()
    for index in range(PODS):
        cluster.add_pod(f"vault/idle-{index}", node)
    after = measure()
    run.did(f"added {PODS} strict dual-stack pods to node 1, each with a service account of its own")
    total = 0.0
    for name in processes:
        kib, descriptors = ((new - old) / PODS for old, new in zip(before[name], after[name], strict=True))
        total += kib
        run.did(f"measured the {name}: {kib:.1f} KiB of anonymous memory and {descriptors:.1f} descriptors a pod")
    run.must(f"a pod takes at most {TARGET_KIB} KiB, without the kernel's memory", total <= TARGET_KIB, f"{total:.1f} KiB")
