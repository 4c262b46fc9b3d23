"""House rules as tests: sizes, banned calls, sorted tables."""

from __future__ import annotations

import ast
import importlib
import re
from collections.abc import Iterator

import pytest

from support.sources import ROOT, modules

FILE_LINES_MAX = 800
FUNCTION_LINES_MAX = 70
LINE_COLUMNS_MAX = 100
PRAGMA = re.compile(r"  # (type: ignore|noqa).*")

BANNED = {
    "asyncio.shield",  # see psdb_world.futures
    "asyncio.wait",
    "datetime.now",
    "datetime.utcnow",
    "eval",
    "exec",
    "import pickle",
    "print",
    "random.random",
    "uuid.uuid4",
    "uuid4",
}
"""The calls and imports that no module may have."""
SYSTEM_MODULES = (
    "gc", "os", "random", "secrets", "shutil", "socket", "subprocess", "tempfile", "threading",
    "time",
)  # fmt: skip
OUTSIDE = {"open", *(f"import {name}" for name in SYSTEM_MODULES)}
"""Those that a server must leave to its `World`, so that the simulator can replace them."""
REAL_WORLD = ("lib/psdb_world/", "psdb/")
"""The implementation of the ports, and the launchers and clients, which are never simulated."""
EXEMPT = {
    "lib/psdb_base/numpy_support.py": {"import os", "import threading"},
    "lib/psdb_server/diagnostics/control_groups.py": {"import os"},
    "lib/psdb_server/diagnostics/host_info.py": {"import os", "import socket", "import subprocess"},
    "lib/psdb_server/diagnostics/process_info.py": {
        "import os",
        "import socket",
        "import subprocess",
    },
}
SORTED_TABLES = (
    ("psdb_query.accumulators.table", "ACCUMULATORS"),
    ("psdb_query.expressions.table", "OPERATORS"),
    ("psdb_query.expressions.table", "SYSTEM_VARIABLES"),
    ("psdb_query.filters.parse", "FIELD"),
    ("psdb_query.filters.parse", "PATHLESS"),
    ("psdb_query.stages.table", "STAGES"),
    ("psdb_query.updates.table", "MODIFIERS"),
    ("psdb_query.windows.table", "FUNCTIONS"),
    ("psdb_server.failpoints.registry", "NAMES"),
    ("psdb_server.arguments.fields", "CHECKS"),
    ("psdb_server.parameters", "PARAMETERS"),
    ("psdb_router.commands.routes", "ROUTES"),
    ("psdb_router.commands.table", "ROUTER_COMMANDS"),
    ("psdb_shardsvr.commands.table", "MEMBER_COMMANDS"),
)


def sources() -> Iterator[tuple[str, str]]:
    for path in modules().values():
        yield path.relative_to(ROOT).as_posix(), path.read_text(encoding="utf-8")


def test_files_and_lines_are_short() -> None:
    wrong = []
    for name, text in sources():
        lines = text.splitlines()
        if len(lines) > FILE_LINES_MAX:
            wrong.append(f"{name} has {len(lines)} lines")
        wrong += [
            f"{name}:{number} has {len(line)} columns"
            for number, line in enumerate(lines, 1)
            if len(PRAGMA.sub("", line)) > LINE_COLUMNS_MAX
        ]
    assert not wrong, "\n".join(wrong)


def test_functions_fit_a_screen() -> None:
    wrong = []
    for name, text in sources():
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                size = (node.end_lineno or node.lineno) - node.lineno + 1
                if size > FUNCTION_LINES_MAX:
                    wrong.append(f"{name}:{node.lineno} {node.name} has {size} lines")
    assert not wrong, "\n".join(wrong)


def dotted(node: ast.expr) -> str:
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute):
        return f"{dotted(node.value)}.{node.attr}"
    return ""


def uses(node: ast.AST) -> list[str]:
    if isinstance(node, ast.Call):
        return [dotted(node.func)]
    if isinstance(node, ast.Import):
        return [f"import {alias.name.partition('.')[0]}" for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        return [f"import {(node.module or '').partition('.')[0]}"]
    return []


def test_the_outside_is_reached_through_the_world_only() -> None:
    wrong = []
    for name, text in sources():
        allowed = OUTSIDE if name.startswith(REAL_WORLD) else EXEMPT.get(name, set())
        banned = BANNED | OUTSIDE - allowed
        for node in ast.walk(ast.parse(text)):
            wrong += [f"{name}:{node.lineno} has {use}" for use in uses(node) if use in banned]
            if isinstance(node, ast.ExceptHandler) and node.type is None:
                wrong.append(f"{name}:{node.lineno} has a bare except")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(("module", "table"), SORTED_TABLES)
def test_tables_are_sorted(module: str, table: str) -> None:
    names = list(getattr(importlib.import_module(module), table))
    assert names == sorted(names)


def test_no_leftovers() -> None:
    marks = ("TO" + "DO", "FIX" + "ME", "X" * 3)
    wrong = [f"{name}: {mark}" for name, text in sources() for mark in marks if f" {mark}" in text]
    assert not wrong, "\n".join(wrong)


SCHEDULES_CALLBACKS = {
    "lib/psdb_base/scheduling/scheduler.py",
    "psdb_wire/eager_task.py",
    # These gather the events of one iteration, or leave a callback's stack. None is long work.
    "lib/psdb_store/log/journal.py",
    "lib/psdb_world/files/memory_disk.py",
    "psdb_wire/server.py",
    "shardsvr/psdb_shardsvr/replication/consensus/driver.py",
    "shardsvr/psdb_shardsvr/replication/links.py",
    "shardsvr/psdb_shardsvr/replication/transport.py",
}


def test_long_work_yields_only_through_the_pausing_module() -> None:
    allowed = {
        "sleep(0)": {
            "lib/psdb_base/scheduling/scheduler.py",
            "lib/psdb_query/stages/grouping/facet.py",  # lets the other branches run
            "shardsvr/psdb_shardsvr/catalog/local_catalog.py",  # lets a new task start
        },
        ".call_soon(": SCHEDULES_CALLBACKS,
        "off_loop(": {
            "lib/psdb_base/numpy_support.py",
            "lib/psdb_base/scheduling/pausing.py",
            "lib/psdb_query/regex/engine.py",
            "lib/psdb_store/log/applier.py",
        },
    }
    wrong = [
        f"{name} has {call}"
        for name, text in sources()
        for call, names in allowed.items()
        if call in text and name not in names
    ]
    assert not wrong, "use yield_point, pace or in_background: " + ", ".join(wrong)


def test_no_module_has_its_own_slice_budget() -> None:
    own_budget = re.compile(r"^(?:\w*_)?SLICE(?:_\w+)?\b", re.MULTILINE)
    wrong = [path for path in modules().values() if own_budget.search(path.read_text("utf-8"))]
    wrong = [path for path in wrong if path.name != "scheduler.py"]
    assert not wrong, "use PAUSE_STEPS, or its equivalents YIELD_DOCUMENTS and YIELD_BYTES"


def test_few_imports_are_inside_functions() -> None:
    """Ruff allows them only in the files that pyproject.toml lists."""
    indented = re.compile(r"^ +(?:from \S+ )?import ", re.MULTILINE)
    inside = {
        (path, node.lineno)
        for path in modules().values()
        if indented.search(text := path.read_text(encoding="utf-8"))
        for function in ast.walk(ast.parse(text))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        for node in ast.walk(function)
        if isinstance(node, ast.Import | ast.ImportFrom)
    }
    assert 0 < len(inside) < 80


STORES_DOCUMENTS = re.compile(r"\b(unit|transaction)\.(insert|update|write|apply)\(")
OWN_DOCUMENTS = ("catalog/compatibility.py", "maintenance/profiler.py", "migration/")
"""They store the server's own documents, or copies of documents that are stored already."""


def test_client_documents_are_stored_only_by_the_write_path() -> None:
    writers = [
        name
        for name, text in sources()
        if not name.startswith("lib/psdb_store/") and STORES_DOCUMENTS.search(text)
    ]
    others = [name for name in writers if not any(part in name for part in OWN_DOCUMENTS)]
    assert others == ["shardsvr/psdb_shardsvr/writes/storing.py"]


MAINTAINS_INDEXES = re.compile(r"\.(conflict|note_paths)\(|\bIndexChange\(")


def test_only_the_source_of_a_read_calls_the_planner() -> None:
    calls = re.compile(r"\b(?:plan_query|bind_lookup)\(")
    callers = [name for name, text in sources() if calls.search(text) and "/planning/" not in name]
    assert callers == ["shardsvr/psdb_shardsvr/reads/source.py"]


def test_only_changes_maintain_indexes() -> None:
    """Builds and loading fill an index, staging checks a snapshot, and `validate` only reads."""
    assert sorted(name for name, text in sources() if MAINTAINS_INDEXES.search(text)) == [
        "lib/psdb_store/files/loading.py",
        "lib/psdb_store/indexes/builds.py",
        "lib/psdb_store/indexes/index.py",
        "lib/psdb_store/indexes/maintenance.py",
        "lib/psdb_store/records/changes.py",
        "lib/psdb_store/transactions/staged.py",
        "shardsvr/psdb_shardsvr/commands/maintenance/validate.py",
    ]


def test_only_the_factory_creates_a_server_s_environments() -> None:
    call = re.compile(r"(?<!def )\b(?:make_env|evaluate_let)\(")
    callers = [name for name, text in sources() if call.search(text) and name[:5] != "psdb/"]
    assert callers == ["lib/psdb_server/query_contexts.py"]
