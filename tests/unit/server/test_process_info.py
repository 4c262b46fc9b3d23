"""The host information that a server reports."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from bson.datetime_ms import DatetimeMS

from psdb_server.diagnostics import control_groups, host_info, process_info


def join_groups(root, monkeypatch, memberships, files):
    for name, text in {"cgroup": memberships, **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    monkeypatch.setattr(control_groups, "ROOT", root)
    monkeypatch.setattr(control_groups, "MEMBERSHIPS", root / "cgroup")


@pytest.mark.parametrize(
    ("memberships", "files"),
    [
        ("0::/", {"memory.max": "4096\n"}),
        ("0::/a/b", {"a/memory.max": "max", "a/b/memory.max": "4096"}),
        ("0::/a/b", {"a/memory.max": "4096", "a/b/memory.max": "8192", "c/memory.max": "1"}),
        ("5:cpu:/c\n4:memory:/a\n0::/", {"memory/a/memory.limit_in_bytes": "4096"}),
        ("4:memory:/docker/invisible", {"memory/memory.limit_in_bytes": "4096"}),
    ],
)
def test_memory_is_limited_by_the_group_and_its_ancestors(
    tmp_path, monkeypatch, memberships, files
):
    join_groups(tmp_path, monkeypatch, memberships, files)
    assert process_info.memory_total_bytes() == 4096


def test_the_quota_of_a_version_1_group(tmp_path, monkeypatch):
    files = {"cpu/a/cpu.cfs_quota_us": "300000", "cpu/a/cpu.cfs_period_us": "100000"}
    join_groups(tmp_path, monkeypatch, "3:cpu,cpuacct:/a", files | {"cpu/cpu.cfs_quota_us": "-1"})
    assert list(control_groups.core_limits()) == [3]


@pytest.mark.skipif(not hasattr(os, "sched_setaffinity"), reason="only Linux binds to cores")
def test_the_core_count_follows_the_cpu_affinity() -> None:
    allowed = os.sched_getaffinity(0)
    try:
        os.sched_setaffinity(0, {min(allowed)})
        system = host_info.host_info(DatetimeMS(0), "h")["system"]
    finally:
        os.sched_setaffinity(0, allowed)
    assert system["numCoresAvailableToProcess"] == 1
    assert system["numCores"] == os.cpu_count()


@pytest.mark.parametrize(
    ("text", "cores"),
    [("max 100000\n", 8), ("50000 100000\n", 1), ("350000 100000\n", 3), ("1600000 100000\n", 8)],
)
def test_a_container_has_the_cores_of_its_quota(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, cores: int
) -> None:
    join_groups(tmp_path, monkeypatch, "0::/", {"cpu.max": text})
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)), raising=False)
    assert control_groups.cores_available() == cores


def test_the_machine_is_described() -> None:
    found = host_info.host_info(DatetimeMS(0), "h")
    system = found["system"]
    assert 1 <= system["numCpuSockets"] <= system["numPhysicalCores"] <= system["numCores"]
    assert found["extra"]["versionString"]
    assert found["extra"]["maxOpenFiles"] > 0
