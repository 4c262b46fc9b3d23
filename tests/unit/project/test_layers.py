"""The floors of docs/architecture.md: imports go down only, and never in a circle."""

from __future__ import annotations

import ast
from collections.abc import Iterable, Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
SRC = ROOT / "src"
"""Links to the packages, by the names that they are imported by."""
FLOORS = {
    "psdb": 8,
    "psdb_router": 7,
    "psdb_configsvr": 7,
    "psdb_shardsvr": 6,
    "psdb_store": 5,
    "psdb_server": 4,
    "psdb_wire": 3,
    "psdb_query": 3,
    "psdb_raft": 3,
    "psdb_world": 2,
    "psdb_base": 1,
}
EXTRA = {
    # "router meets the others over the wire only" (docs/architecture.md)
    "psdb_router": {"psdb_shardsvr", "psdb_configsvr", "psdb_store"},
}


def imports_of(path: Path) -> list[tuple[int, str]]:
    """Return (line, package) for every import of one of our packages."""
    found = []
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        names = []
        if isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{path}: relative import"
            names = [node.module or ""]
        for name in names:
            top = name.split(".")[0]
            if top in FLOORS:
                found.append((node.lineno, top))
    return found


def packages() -> list[str]:
    return [name for name in FLOORS if (SRC / name).is_dir()]


@pytest.mark.parametrize("package", packages())
def test_imports_go_down_only(package: str) -> None:
    wrong = []
    for path in sorted((SRC / package).resolve().rglob("*.py")):
        for line, target in imports_of(path):
            if target == package:
                continue
            if FLOORS[target] >= FLOORS[package] or target in EXTRA.get(package, ()):
                wrong.append(f"{path.relative_to(ROOT)}:{line} imports {target}")
    assert not wrong, "\n".join(wrong)


def test_every_package_has_its_floor() -> None:
    assert {path.name for path in SRC.iterdir()} == set(FLOORS)
    linked = {path.resolve().name for path in SRC.iterdir()}
    assert linked == {path.parent.name for path in ROOT.glob("*/__init__.py")}


IN_CIRCLES = {
    "psdb_router.commands.cluster_commands",
    "psdb_router.reads.aggregation",
    "psdb_router.servers.shards",
    "psdb_shardsvr.catalog.collections",
    "psdb_shardsvr.member",
    "psdb_shardsvr.sharding.donor",
    "psdb_shardsvr.sharding.state",
}
"""Modules that circles still go through."""


def modules() -> dict[str, Path]:
    """Return all modules by the names that they are imported by."""
    found = {}
    for package in packages():
        for path in (SRC / package).rglob("*.py"):
            name = ".".join(path.relative_to(SRC).with_suffix("").parts)
            found[name.removesuffix(".__init__")] = path
    return found


def imported(statements: Iterable[ast.AST]) -> Iterator[str]:
    """Give what statements import, in functions too, but not for the sake of types."""
    for one in statements:
        if isinstance(one, ast.Import):
            yield from (alias.name for alias in one.names)
        elif isinstance(one, ast.ImportFrom):
            yield from (f"{one.module}.{alias.name}" for alias in one.names)
        elif not (isinstance(one, ast.If) and ast.unparse(one.test) == "TYPE_CHECKING"):
            for part in ("body", "orelse", "handlers", "finalbody", "cases"):
                yield from imported(getattr(one, part, ()))


def test_modules_do_not_import_each_other() -> None:
    known = modules()
    graph = {}
    for name, path in known.items():
        wanted = set(imported(ast.parse(path.read_text(encoding="utf-8")).body))
        # What is not a module is a name in one.
        wanted = {one if one in known else one.rpartition(".")[0] for one in wanted}
        graph[name] = (wanted & known.keys()) - IN_CIRCLES
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        pytest.fail(" is imported by ".join(error.args[1]))
