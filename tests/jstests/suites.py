"""Reads a suite's definition from a checkout of MongoDB's tests."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path

import yaml

from jstests.deployment import Topology

ADAPTERS = Path(__file__).with_name("shell")
_KINDS = {"ReplicaSetFixture": "replica set", "ShardedClusterFixture": "cluster"}
_NEEDS_OWN_CLUSTER = re.compile(
    r"(?i)failpoint|restart|stopMongo|MongoRunner|new ReplSetTest|keyFile|useBridge|_configsvr"
    r"|_shardsvr|chunk_manipulation_util|ReshardingTest|stepUp|stepDown|getSecondar|stopSet"
    r"|\.stop\([^)]|manualAddShard|binVersion|setShardVersion|shards: (0|[4-9]|\d\d)|mongos: [3-9]"
    r"|nodes: [2-9]|move_chunk_with_session_helper|noscripting|oplogSize: o|cursorTimeoutMillis"
    r"|rs\.add\(|\.commandLine"
)
"""Tests of `sharding` that control processes or internal state cannot use the runner's cluster."""


@dataclass(frozen=True)
class Script:
    """One test: its path in the checkout, its text, and the deployment that it needs."""

    path: str
    source: str
    topology: Topology


@dataclass(frozen=True)
class Suite:
    """A suite's tests, with the JavaScript and the `TestData` that precede each of them."""

    name: str
    root: Path
    scripts: list[Script]
    setup: str
    test_data: dict
    has_workloads: bool


def load_suite(root: Path, name: str) -> Suite:
    definition = yaml.safe_load(
        (root / f"buildscripts/resmokeconfig/suites/{name}.yml").read_text()
    )
    sources = _select(root, definition["selector"])
    if name == "sharding":
        return _attached_suite(root, name, sources)
    executor = definition["executor"]
    options = executor.get("config", {}).get("shell_options", {})
    has_workloads = definition["test_kind"] == "fsm_workload_test"
    kind = _KINDS.get(executor["fixture"]["class"], "standalone")
    # The workloads' library requires a secondary in a replica set, and for causal reads.
    test_data = options.get("global_vars", {}).get("TestData", {})
    needs_secondary = kind == "replica set" or test_data.get("runningWithCausalConsistency")
    members = 2 if has_workloads and needs_secondary else 1
    topology = Topology(kind, members, balances=name.endswith("_balancer"))
    scripts = [Script(path, source, topology) for path, source in sources.items()]
    return Suite(name, root, scripts, options.get("eval", ""), test_data, has_workloads)


def _attached_suite(root: Path, name: str, sources: dict[str, str]) -> Suite:
    """Return a suite whose tests would start a cluster, and attach to the runner's instead."""
    scripts = []
    for path, source in sources.items():
        if not _NEEDS_OWN_CLUSTER.search(settings := _with_counts(source)):
            asked = re.findall(r"shards: (\d)", settings)
            topology = Topology("cluster", shards=max(map(int, asked), default=2))
            scripts.append(Script(path, source, topology))
    scripts.sort(key=lambda script: script.topology.shards)
    setup = f"load('{ADAPTERS}/attached_cluster.js');"
    return Suite(name, root, scripts, setup, {}, has_workloads=False)


def _with_counts(source: str) -> str:
    """Replace the variables that give the numbers of shards and members with their values."""
    values = dict(re.findall(r"(\w+) = (\d+);", source))
    return re.sub(
        r"""(shards|nodes)['"]?: (\w+)""", lambda it: f"{it[1]}: {values.get(it[2], it[2])}", source
    )


def _select(root: Path, selector: dict) -> dict[str, str]:
    """Return the text of each test that a selector includes, by its path."""

    def files(key: str) -> set[Path]:
        return {path for pattern in selector.get(key) or () for path in root.glob(pattern)}

    excluded = set(selector.get("exclude_with_any_tags") or ())
    sources = {
        str(path.relative_to(root)): path.read_text(errors="replace")
        for path in files("roots") - files("exclude_files")
    }
    return {path: text for path, text in sorted(sources.items()) if not _tags(text) & excluded}


def _tags(source: str) -> set[str]:
    found = re.search(r"@tags\s*:\s*\[([^\]]*)\]", source)
    return set(re.findall(r"\w+", re.sub(r"#.*", "", found[1]))) if found else set()
