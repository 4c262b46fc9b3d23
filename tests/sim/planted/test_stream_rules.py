"""Mutation tests for change streams: removing any one rule must fail a specific test."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from support.sources import IMPORT_ROOTS, ROOT

MEMBER, ROUTER = "shardsvr/psdb_shardsvr/change_streams/", "router/psdb_router/change_streams/"
ROUTER_COMMAND = "router/psdb_router/commands/routed/change_streams.py"
RULES = {
    "a_late_commit": (MEMBER + "stream.py", "self._settled(changes),", "changes,"),
    "events_keep_their_order": (MEMBER + "events.py", "if not staged:", "if True:"),
    "an_idle_shard": (ROUTER + "merged.py", "stream.advance_time(time)", "pass"),
    "the_addition_of_a_shard": (ROUTER + "merged.py", "routing.topology != topology", "False"),
    "of_a_removed_shard": (ROUTER_COMMAND, "and start < lost:", "and False:"),
    "each_version_within": (MEMBER + "events.py", "diff.apply(base, delta)", "before"),
    "from_before_the_upgrade": (MEMBER + "feed.py", "outline.format == 1", "False"),
}
"""The file, the rule's source text and its replacement, keyed by a part of the test's name."""


@pytest.mark.parametrize("script", RULES)
def test_the_rule_is_in_the_code(script):
    path, rule, _ = RULES[script]
    assert (ROOT / path).read_text().count(rule) == 1


@pytest.mark.soak
@pytest.mark.timeout(300)
@pytest.mark.parametrize("script", RULES)
def test_removing_the_rule_fails_a_test(script, tmp_path):
    path, rule, instead = RULES[script]
    copy = tmp_path / "copy"
    shutil.copytree(ROOT, copy, symlinks=True, ignore=shutil.ignore_patterns(".*", "node_modules"))
    (copy / path).write_text((ROOT / path).read_text().replace(rule, instead))
    import_path = os.pathsep.join(str(copy / root.relative_to(ROOT)) for root in IMPORT_ROOTS)
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-qx",
            "--timeout=60",
            "tests/integration/change_streams",
            "-k",
            script,
        ],
        cwd=copy,
        env={**os.environ, "PYTHONPATH": import_path},
        capture_output=True,
        text=True,
        check=False,
    )
    assert "1 failed" in done.stdout, done.stdout
