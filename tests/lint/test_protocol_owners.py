"""No handler bypasses the owners of the sharding protocol; see docs/internals/sharding.md."""

from __future__ import annotations

import ast
import re

from psdb_router.commands.forwarding import forward
from psdb_router.commands.routes import ROUTES
from support.sources import ROOT

ROUTER, SHARD = ROOT / "router/psdb_router", ROOT / "shardsvr/psdb_shardsvr"


def users(root, pattern):
    """Return the modules of a package that match a pattern."""
    found = (path for path in root.rglob("*.py") if re.search(pattern, path.read_text("utf-8")))
    return {path.relative_to(root).with_suffix("").as_posix() for path in found}


def test_every_route_runs_in_the_retry_loop():
    assert {route.run for route in ROUTES.values()} == {forward}


def test_only_the_senders_of_checked_requests_confirm_an_attempt():
    assert users(ROUTER, r"note_confirmed\(|is_confirmed|ATTEMPT\.") == {
        "catalog/attempts",
        "catalog/collections",
        "catalog/stale_retry",
        "commands/forwarding",
        "forwarder",
        "server",
    }


def test_the_catalog_is_reached_only_through_its_owner():
    assert not users(ROUTER, r"config\.channel\.(command|forward)\(")
    assert users(ROUTER, r"config\.channel\b(?!\.lacks_primary)") == {
        "catalog/reachability",  # these three monitor it
        "commands/admin/health",
        "server",
        "catalog/routing_table",  # the others treat it as one more shard
        "commands/admin/backup",
        "commands/admin/maintenance",
        "commands/admin/sharding",
        "commands/routed/catalog",
        "commands/transactions",
    }


def test_no_request_depends_on_the_first_owner():
    # There, the collection has a single owner.
    assert users(ROUTER, r"owners\[(0|:1)\]") == {"commands/routed/writes"}


def test_commands_outside_the_retry_loop_do_not_decide_by_the_cache():
    readers = {
        node.name
        for path in (ROUTER / "commands/admin").glob("*.py")
        for node in ast.parse(path.read_text("utf-8")).body
        if re.search(r"routing\.(find|known|primary_target)\(", ast.unparse(node))
    }
    assert readers == {"shard_version", "_database_version"}  # they report the cache itself


def test_only_the_acquisition_and_the_fast_path_check_versions():
    assert users(SHARD, r"import ShardVersionCheck|\.mismatch\(|sections\.wait\(") == {
        "fast_path/base",
        "member",
        "middleware/admissions",  # the conditions of the fast path
        "sharding/acquisitions",
        "sharding/versions",
    }


def test_only_the_acquisition_decides_what_an_operation_holds():
    assert users(
        SHARD, r"\bAcquisition\(|\bShardScope\(\s*\w+\.(_state|sharding)|sections\.writing\("
    ) == {
        "fast_path/base",
        "sharding/acquisitions",
        "writes/selections",  # one multi-document statement, under its `ShardScope`
    }
