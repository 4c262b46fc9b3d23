"""Every action that a built-in role grants is checked, or guards a feature that PSDB lacks."""

from __future__ import annotations

import ast

from psdb_configsvr.commands.table import CONFIG_COMMANDS
from psdb_router.commands.table import ROUTER_COMMANDS
from psdb_server.auth.builtin_roles import builtin_role, names_of
from psdb_server.auth.pipeline_rules import SOURCE_STAGES
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from support.sources import ROOT

OF_SAME_NAME = """
    authSchemaUpgrade cleanupStructuredEncryptionData compactStructuredEncryptionData connPoolSync
    dbCheck exportCollection getDatabaseVersion getTransitionToDedicatedConfigServerStatus
    importCollection netstat oidcListKeys oidcRefreshKeys resync storageDetails touch
"""
UNCHECKED = {name: name for name in OF_SAME_NAME.split()} | {
    "allCollectionStats": "$_internalAllCollectionStats",
    "applicationMessage": "logApplicationMessage",
    "auditConfigure": "setAuditConfig",
    "containerDelete": None,  # these two are kinds of oplog entry that `applyOps` rejects
    "containerInsert": None,
    "killCursors": None,  # users may kill their own cursors, and others need `killAnyCursor`
    "listCachedAndActiveUsers": "$listCachedAndActiveUsers",
    "listExtensions": "$listExtensions",
    "trafficRecord": "startTrafficRecording",
    "useTenant": None,  # PSDB has no tenants
}
"""Each action that nothing checks, with the command or stage that would have to."""


def checked_actions():
    """Return the strings in the modules that demand privileges, except the names of commands."""
    found = set()
    for directory in ("configsvr", "lib/psdb_server", "router", "shardsvr"):
        for path in (ROOT / directory).rglob("*.py"):
            text = path.read_text(encoding="utf-8")
            if "check.require(" in text or "allows(account" in text or path.name == "grants.py":
                nodes = list(ast.walk(ast.parse(text)))
                keys = {key for node in nodes if isinstance(node, ast.Dict) for key in node.keys}
                found |= {one.value for one in set(nodes) - keys if isinstance(one, ast.Constant)}
            elif path.parent.name == "declarations":
                for node in ast.walk(ast.parse(text)):
                    if isinstance(node, ast.keyword) and node.arg == "rule":
                        found |= {
                            one.value for one in ast.walk(node) if isinstance(one, ast.Constant)
                        }
    return found


def test_every_granted_action_is_checked_or_listed():
    roles = [builtin_role("admin", name) for name in names_of("admin") if name != "__system"]
    granted = {action for role in roles for actions in role.values() for action in actions}
    assert granted - checked_actions() == UNCHECKED.keys()


def test_no_unchecked_action_guards_an_implemented_feature():
    for action, feature in UNCHECKED.items():
        assert feature not in SOURCE_STAGES, action
        for table in (CONFIG_COMMANDS, MEMBER_COMMANDS, ROUTER_COMMANDS) if feature else ():
            assert getattr(table.get(feature), "run", None) is None, action
