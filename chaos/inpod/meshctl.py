"""Runs meshctl against the peer of node 1."""

import subprocess

from inpod.check import Run, Skipped
from testkit.peers import own_address


def start(run: Run, arguments: str) -> subprocess.Popen[str]:
    if run.cluster.meshctl is None:
        raise Skipped("there is no meshctl beside --bin")
    command = [str(run.cluster.meshctl), "--server", f"{own_address(1)}:15000", *arguments.split()]
    with run.cluster.nodes[0].netns.entered():
        return subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def finish(process: subprocess.Popen[str]) -> subprocess.CompletedProcess[str]:
    try:
        output, errors = process.communicate(timeout=120)
    finally:
        process.kill()
    return subprocess.CompletedProcess(process.args, process.returncode, output, errors)


def call(run: Run, arguments: str) -> subprocess.CompletedProcess[str]:
    return finish(start(run, arguments))
