"""The layout of a multi-process `psdb up`."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from pathlib import Path

import pytest

from psdb.directory import data_directory
from psdb.directory.layout import Layout, stored_shape
from psdb.directory.shape import Shape
from psdb.launch.options.parsing import parse, shape_of


def ports() -> Callable[[], int]:
    return count(5000).__next__


def plan(path: Path, shape: Shape, port: int = 100) -> Layout:
    layout = Layout.plan(path, shape, port, ports())
    layout.write(bytes)
    return layout


def test_a_replica_set(tmp_path: Path) -> None:
    layout = plan(tmp_path, Shape("rs0", replicas=3))
    assert layout.uri == ("mongodb://127.0.0.1:100,127.0.0.1:101,127.0.0.1:102/?replicaSet=rs0")
    assert layout.set_address("rs0") == "rs0/127.0.0.1:100,127.0.0.1:101,127.0.0.1:102"


def test_a_sharded_cluster(tmp_path: Path) -> None:
    layout = plan(tmp_path, Shape(shards=2, replicas=3, config_servers=3, routers=2))
    assert layout.uri == "mongodb://127.0.0.1:100,127.0.0.1:101/"
    assert [process.name for process in layout.processes] == [
        "router-0",
        "router-1",
        "shard0-0",
        "shard0-1",
        "shard0-2",
        "shard1-0",
        "shard1-1",
        "shard1-2",
        "config-0",
        "config-1",
        "config-2",
    ]
    assert [process.port for process in layout.processes] == list(range(100, 111))


def test_ports_stay_and_a_cluster_may_grow(tmp_path: Path) -> None:
    first = plan(tmp_path, Shape(shards=1, replicas=2), port=0)
    again = plan(tmp_path, Shape(shards=1, replicas=2), port=0)
    assert first == again
    grown = plan(tmp_path, Shape(shards=2, replicas=3), port=200)
    kept = {process.name: process.port for process in grown.processes}
    assert all(kept[process.name] == process.port for process in first.processes)
    assert len(set(kept.values())) == len(kept) == 8
    flags = "--shards 2 --replicas 3 --configsvrs 1 --routers 1"
    with pytest.raises(ValueError, match=f"shard1-0, shard1-1, shard1-2: .*{flags}"):
        plan(tmp_path, Shape(shards=1, replicas=3))


@pytest.mark.parametrize(
    ("own", "made"),
    [
        ("server", ["journal", "member.json"]),
        ("one process", ["shard0/member.json", "config"]),
        ("processes", ["cluster.json", "rs0-0/journal"]),
    ],
)
def test_a_directory_with_another_kind_of_data_is_rejected(
    tmp_path: Path, own: str, made: list[str]
) -> None:
    (tmp_path / "lost+found").mkdir()
    for kind in ("server", "one process", "processes"):
        data_directory.check(tmp_path, kind)
    for name in made:
        (tmp_path / name).mkdir(parents=True)
    for kind in ("server", "one process", "processes"):
        if kind == own:
            data_directory.check(tmp_path, kind)
        else:
            with pytest.raises(ValueError, match="start it with"):
                data_directory.check(tmp_path, kind)


def test_other_clusters_are_left_alone(tmp_path: Path) -> None:
    (tmp_path / "shard0" / "journal").mkdir(parents=True)
    with pytest.raises(ValueError, match="single-process"):
        plan(tmp_path, Shape("rs0"))
    (tmp_path / "cluster.json").write_text('{"format": 2, "processes": []}')
    with pytest.raises(ValueError, match="format 2"):
        plan(tmp_path, Shape("rs0"))


@pytest.mark.parametrize(
    ("shape", "flag"),
    [
        (Shape(replicas=0), "--replicas"),
        (Shape(shards=51), "--shards"),
        (Shape("rs0", shards=2), "--shards"),
        (Shape("rs0", config_servers=3), "--configsvrs"),
        (Shape("rs0", routers=2), "--routers"),
    ],
)
def test_invalid_counts(shape: Shape, flag: str) -> None:
    with pytest.raises(ValueError, match=flag):
        shape.check()


def test_one_of_each_is_one_process() -> None:
    assert Shape().is_one_process
    assert not Shape("rs0").is_one_process
    assert not Shape(routers=2).is_one_process


@pytest.mark.parametrize(
    ("stored", "flags", "expected"),
    [
        (None, "", Shape()),
        (None, "--replicas 3", Shape(replicas=3)),
        (Shape("", 3, 2, 3, 2), "", Shape("", 3, 2, 3, 2)),
        (Shape("", 3, 2), "--fork --sharedPort 1", Shape("", 3, 2)),
        (Shape("", 3, 2), "--shards 3", Shape("", 3, 3)),
        (Shape("", 3, 2), "--replicas 1", Shape("", 1, 2)),
        (Shape("", 3, 2), "--replset rs0", Shape("rs0")),
        (Shape("rs0", 3), "", Shape("rs0", 3)),
        (Shape("rs0", 3), "--replset rs0", Shape("rs0", 3)),
        (Shape("rs0", 3), "--replicas 3", Shape("", 3)),
        (Shape("config", 1), "", Shape("config", 1)),
    ],
)
def test_omitted_counts_are_those_of_the_directory(tmp_path, stored, flags, expected) -> None:
    if stored is not None:
        plan(tmp_path, stored)
    options = parse(["up", "--dbpath", str(tmp_path), *flags.split()], stored_shape=stored_shape)
    assert shape_of(options) == expected
