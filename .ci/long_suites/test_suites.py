"""Tests that .ci/suites takes nothing but a complete run for a success, and that it cleans up."""

import importlib
import os
import signal
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path[:1] = map(str, Path(__file__).resolve().parents[1:3])

from long_suites import catalog, coverage, runner  # noqa: E402
from long_suites.programs import Programs  # noqa: E402
from long_suites.runner import Outcome, Runner, summarize  # noqa: E402
from long_suites.suite import Cluster, Suite  # noqa: E402
from testkit import modules, polling  # noqa: E402
from testkit.releases import COMMITS  # noqa: E402


def suite(*commands, **fields):
    return Suite("example", "An example", 1, list(commands), **fields)


def is_running(pid):
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


class Suites(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="with space ")))
        cluster = self.script("lab/cluster", 'case $1 in up) touch "$0.up";; down) rm "$0.up";; kubeconfig) test -e "$0.up";; esac')
        self.enterContext(mock.patch.object(runner, "CLUSTER", cluster))
        self.enterContext(mock.patch.object(runner.needs, "CLUSTER", ()))
        self.start_cluster = "{target}/lab/cluster up"
        self.cluster_state = self.folder / "lab/cluster.up"

    def script(self, name, text=""):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)
        return path

    def expect(self, suites, outcomes, minutes=1):
        programs = Programs({"target": self.folder, "release": self.folder}, self.folder)
        results = Runner(programs, self.folder, timeout_minutes=minutes).run_all(suites)
        self.assertEqual([result.outcome for result in results], outcomes)
        self.assertEqual(summarize(results) == 0, set(outcomes) == {Outcome.PASSED})

    def test_later_commands_and_suites_run_after_a_failure(self):
        self.expect([suite("false", "touch {target}/ran"), suite("test -e {target}/ran")], [Outcome.FAILED, Outcome.PASSED])

    def test_a_missing_tool_or_program_is_no_success(self):
        self.expect([suite("true", needs=("no-such-tool",)), suite("true {bin}"), suite("true {bin}")], [Outcome.NOT_RUN] * 3)

    def test_pyyaml_is_found_where_the_chart_test_installs_it(self):
        self.enterContext(mock.patch.object(modules, "INSTALLED", self.folder / "modules"))
        self.enterContext(mock.patch.object(modules, "sys", mock.Mock(path=[])))
        self.enterContext(mock.patch.dict(os.environ, PYTHONPATH=str(self.folder / "own")))
        modules.pass_yaml_to_children()
        importing = suite("python3 -B -S -c 'import yaml, own'", needs=("PyYAML",))
        self.expect([importing], [Outcome.NOT_RUN])
        self.script("own/own.py")
        self.script("modules/yaml.py")
        importlib.invalidate_caches()
        self.expect([importing], [Outcome.PASSED])

    def test_a_skipped_check_fails_the_suite_unless_it_is_expected(self):
        command = "echo 3 passed, 0 failed, 1 skipped"
        self.expect([suite(command)], [Outcome.FAILED])
        self.expect([suite(command, expected_skips=1)], [Outcome.PASSED])

    def test_a_timeout_also_ends_children_in_another_process_group(self):
        self.script("hang", 'timeout 60 sleep 60 & echo $! >"$0.pid"; wait')
        self.expect([suite("{target}/hang")], [Outcome.FAILED], minutes=0.05)
        pid = int((self.folder / "hang.pid").read_text())
        self.assertFalse(polling.remaining(lambda: is_running(pid), 10))

    def test_the_cluster_is_removed_after_a_failed_setup(self):
        self.expect([suite("true", cluster=Cluster((self.start_cluster, "false")))], [Outcome.NOT_RUN])
        self.assertFalse(self.cluster_state.exists())

    def test_an_interrupt_removes_the_cluster_and_ends_the_run(self):
        self.addCleanup(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        self.script("interrupt", f"sleep 0.5; kill {os.getpid()}; exec sleep 60")
        self.expect([suite("{target}/interrupt", cluster=Cluster((self.start_cluster,))), suite("true")], [Outcome.FAILED, Outcome.NOT_RUN])
        self.assertFalse(self.cluster_state.exists())

    def test_an_existing_cluster_is_left_alone(self):
        self.cluster_state.touch()
        self.expect([suite("true", cluster=Cluster())], [Outcome.NOT_RUN])
        self.assertTrue(self.cluster_state.exists())

    def test_a_comment_a_message_or_an_unused_caller_does_not_run_a_script(self):
        self.script("ci/run", 'ci/direct # ci/comment\necho "see ci/message"')
        self.script("ci/direct", '"$here/indirect"')
        self.script("ci/unused", "ci/behind")
        for name in ("comment", "message", "indirect", "behind", "stale"):
            self.script(f"ci/{name}")
        found = coverage.unreached(self.folder, ["ci/run"], {"ci/indirect": "ci/direct", "ci/stale": "ci/direct"})
        self.assertEqual(found, ["ci/behind", "ci/comment", "ci/message", "ci/stale", "ci/unused"])

    def test_the_catalog_has_unique_names_and_tests_every_release(self):
        names = ["all", *catalog.GROUPS, *(suite.name for suite in catalog.SUITES)]
        self.assertCountEqual(names, set(names))
        placeholders = {name for suite in catalog.SUITES for name in suite.placeholders}
        self.assertEqual(placeholders, {"bin", "release", "target", "out", "slack", *COMMITS})


unittest.main(buffer=True)
