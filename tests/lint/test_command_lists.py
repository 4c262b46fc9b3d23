"""Code reads the declared properties of commands, instead of keeping lists of their names."""

from __future__ import annotations

import ast

from psdb_server.declarations.table import DECLARATIONS
from support.sources import modules

LISTS = (
    ("psdb.compat.answers", "the reply fields in which MongoDB's own server roles differ"),
    ("psdb.dashboard.monitoring.operation_rows", "what the dashboard and drivers send to monitor"),
    ("psdb.testing.leftovers", "the ends of a transaction; a fixture imports no server code"),
    ("psdb.testing.leftovers", "the commands that a fixture knows how to undo"),
    ("psdb_base.collection_definitions", "this layer lies below the declarations"),
    ("psdb_router.query_sampler", "the fields of the reply to `analyzeShardKey`, in their order"),
    ("psdb_server.auth.relay_rules", "an allowlist with options, which is reviewed as a whole"),
    ("psdb_server.diagnostics.prometheus", "the prefixes of mongodb_exporter's metric names"),
    ("psdb_server.dispatch.older_versions", "arguments and values by version, loaded on demand"),
    ("psdb_server.dispatch.templates", "the arguments that the fast path implements"),
)
"""Each remaining list: its module and its reason."""
HOMONYMS = {
    "privilege actions": """
        psdb_server.auth.data_rules psdb_server.auth.targets psdb_shardsvr.commands.replay.apply_ops
    """,
    "change events": "psdb.sync.follower psdb.sync.renames psdb_configsvr.foreign.copying",
    "verbs of log entries": """
        psdb.commands.common.journals psdb.recovery.catalog_log psdb_shardsvr.change_streams.events
        psdb.recovery.undo.losses psdb.recovery.undo.selection
        psdb_shardsvr.commands.replay.catalog psdb_shardsvr.commands.replay.entries
        psdb_store.catalog_changes psdb_store.log.log_writer psdb_store.records.catalog
    """,
}
"""Modules that list other things which are spelled like commands."""


def lists_commands(node):
    if isinstance(node, ast.Dict):
        is_handler_table = all(
            isinstance(one, ast.Name | ast.Attribute | ast.Lambda) for one in node.values
        )
        items = [] if is_handler_table else node.keys
    else:
        items = node.elts if isinstance(node, ast.List | ast.Set | ast.Tuple) else []
    strings = [
        one.value for one in items if isinstance(one, ast.Constant) and type(one.value) is str
    ]
    count = sum(text in DECLARATIONS for text in strings)
    return count >= 2 and count > len(strings) * 2 / 3


def test_at_most_ten_lists_of_command_names_remain():
    exempt = " ".join(HOMONYMS.values()).split()
    found = [
        name
        for name, path in modules().items()
        if name not in exempt and not name.startswith("psdb_server.declarations.")
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if lists_commands(node)
    ]
    assert sorted(found) == [module for module, _reason in LISTS]
    assert len(LISTS) <= 10
