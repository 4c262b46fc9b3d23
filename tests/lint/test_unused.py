"""The source has no dead code, including code that only tests use."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from support import sources
from support.sources import ROOT

USERS = ("bench", "docs")
LOOK_UPS = {
    "_bounded",
    "_lazy",
    "_unbounded",
    "attrgetter",
    "cast",
    "derived",
    "getattr",
    "hasattr",
}
"""Code that refers to names as strings."""
TABLES = {"psdb_base.codes"}
"""Whole lists of MongoDB's."""
PUBLIC = {
    "psdb",
    "psdb.embedded.async_client",
    "psdb.embedded.client",
    "psdb.mock",
    "psdb.mock.clients",
    "psdb.mock.codec_options",
    "psdb.mock.collection",
    "psdb.mock.gridfs",
    "psdb.mock.motor",
    "psdb.pytest_plugin",
    "psdb.testing.clock",
    "psdb.testing.deployments",
}
"""The API for applications and their tests."""
KEPT = {
    "find_spec",  # importlib calls it
    "get_completions",  # prompt_toolkit does
    "atexit",  # weakref.finalize reads it
    "address_family",  # socketserver reads it
    "has_location",  # importlib reads it
    "_escape_control_characters",  # XlsxWriter calls it
    # asyncio and ctypes call these.
    "_asyncio_future_blocking",
    "connection_lost",
    "connection_made",
    "data_received",
    "eof_received",
    "get_loop",
    "pause_writing",
    "resume_writing",
    "_fields_",
    "argtypes",
    "errcheck",
    "restype",
    # The shell's JavaScript calls these by name.
    "address_of",
    "disconnect",
    "open_cursor",
    "run_command",
    # PyMongo's type registry does.
    "bson_type",
    "transform_bson",
    # http.server does.
    "close_connection",
    "daemon_threads",
    "do_GET",
    "do_HEAD",
    "do_POST",
    "log_message",
    "protocol_version",
    "version_string",
    # It exists only to reserve space.
    "_padding",
    # expat reads these.
    "CharacterDataHandler",
    "EndElementHandler",
    "StartElementHandler",
    "buffer_text",
    # ssl reads these.
    "check_hostname",
    "sni_callback",
    "verify_flags",
    # PyMongo reads this.
    "_server_selection_timeout",
}


class Module:
    """The names that a module defines and uses."""

    def __init__(self, path: Path, name: str = "") -> None:
        self.path = path.relative_to(ROOT)
        self.name = name
        tree = ast.parse(path.read_text(encoding="utf-8"))
        self.own: set[str] = set()
        self.imported: set[tuple[str, str]] = set()
        self.attributes: set[str] = set()
        self.members = [one for node in ast.walk(tree) for one in self.look_at(node)]
        self.globals = [one for node in tree.body for one in named(node)]
        self.own |= exported(tree)
        if path.name == "__init__.py":
            self.globals += [
                (node.lineno, alias.asname or alias.name)
                for node in tree.body
                if isinstance(node, ast.ImportFrom)
                for alias in node.names
                if node.module != "__future__"
            ]

    def look_at(self, node: ast.AST) -> Iterator[tuple[int, str]]:
        """Record the used names, and return the names of class and instance members."""
        if isinstance(node, ast.ImportFrom):
            self.imported |= {(node.module or "", alias.name) for alias in node.names}
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            self.own.add(node.id)
        elif isinstance(node, ast.Call) and getattr(node.func, "id", None) in LOOK_UPS:
            self.attributes |= {one.value for one in node.args if isinstance(one, ast.Constant)}
        elif isinstance(node, ast.ClassDef) and not is_tuple(node):  # whose fields are compared
            for one in node.body:
                yield from named(one)
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load):
            self.attributes.add(node.attr)
        elif isinstance(node, ast.MatchClass):
            self.attributes.update(node.kwd_attrs)
        elif isinstance(node, ast.Attribute):
            yield node.lineno, node.attr


def exported(tree: ast.Module) -> set[str]:
    """Return the names in `__all__`."""
    lists = [
        node.value
        for node in tree.body
        if isinstance(node, ast.Assign)
        and [getattr(one, "id", None) for one in node.targets] == ["__all__"]
    ]
    return {name for one in lists for name in ast.literal_eval(one)}


def is_tuple(node: ast.ClassDef) -> bool:
    return any(getattr(base, "id", None) == "NamedTuple" for base in node.bases)


def named(node: ast.stmt) -> Iterator[tuple[int, str]]:
    """Yield the names that a statement binds, with their line numbers."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        yield node.lineno, node.name
    targets = node.targets if isinstance(node, ast.Assign) else [getattr(node, "target", None)]
    yield from ((node.lineno, name.id) for name in targets if isinstance(name, ast.Name))


def test_every_name_is_used() -> None:
    modules = [Module(path, name) for name, path in sources.modules().items()]
    modules += [Module(path) for directory in USERS for path in (ROOT / directory).rglob("*.py")]
    imported = {pair for module in modules for pair in module.imported}
    attributes = {name for module in modules for name in module.attributes}
    wrong = []
    for module in modules:
        if not module.name or module.name in TABLES | PUBLIC:
            continue
        known = module.own | attributes | KEPT
        unused = {one for one in module.members if one[1] not in known}
        unused |= {
            one
            for one in module.globals
            if one[1] not in known and (module.name, one[1]) not in imported
        }
        wrong += [
            f"{module.path}:{line} {name}"
            for line, name in sorted(unused)
            if not name.startswith("__")
        ]
    assert not wrong, "\n".join(wrong)
