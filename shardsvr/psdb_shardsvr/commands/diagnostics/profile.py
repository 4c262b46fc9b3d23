"""The `profile` and `top` commands."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_query.filters import compile_filter
from psdb_query.filters.canonical import filter_document
from psdb_server.arguments.fields import CHECKS, sample_rate
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.collections import PROFILE
from psdb_shardsvr.maintenance.profiler import SIZE_BYTES, Level
from psdb_shardsvr.member import Member


async def profile(request: Request[Member]) -> Reply:
    """Set a database's profiling level, unless it is -1, and return the previous settings."""
    member, args = request.node, request.args
    level: int = CHECKS["int"](request.target, "profile.profile")
    was = member.profiler.level(request.db)
    reply: Document = {
        "was": was.level,
        "slowms": member.slow_log.slow_ms,
        "sampleRate": member.slow_log.sample_rate,
    }
    if was.filter_spec is not None:
        reply["filter"] = was.filter_spec
        reply["note"] = (
            "When a filter expression is set, slowms and sampleRate are not used for profiling "
            "and slow-query log lines."
        )
    rate = sample_rate(args.get("sampleRate"))
    chosen = _filter(request, args.get("filter", MISSING), was)
    entries = member.collections.latest(request.op, request.db, PROFILE)
    before = _logged_settings(request)
    if level > 0 and entries is not None and not entries.is_capped:
        raise MongoError(Code.NAMESPACE_EXISTS, f"{entries.ns} exists but isn't capped")
    if level > 0 and entries is None and member.is_primary:
        options: Document = {"capped": True, "size": SIZE_BYTES}
        async with member.fsync_lock.passage(request.op):
            await member.catalog.create_if_missing(request.db, PROFILE, options)
    if "slowms" in args:
        member.slow_log.slow_ms = args["slowms"]
    if rate is not None:
        member.slow_log.sample_rate = rate
    chosen.level = level if 0 <= level <= 2 else was.level
    member.profiler.set(request.db, chosen)
    if 0 <= level <= 2 or args.keys() & {"filter", "sampleRate", "slowms"}:
        change: Document = {"from": before, "to": _logged_settings(request), "db": request.db}
        member.log.info(48742, "Profiler settings changed", **change)
    return reply


def _logged_settings(request: Request[Member]) -> Document:
    """Return the settings without the filter, since the log must not contain user data."""
    level, slow_log = request.node.profiler.level(request.db).level, request.node.slow_log
    return {"level": level, "slowms": slow_log.slow_ms, "sampleRate": slow_log.sample_rate}


def _filter(request: Request[Member], spec: Any, was: Level) -> Level:
    """Return the settings with the given filter: replaced, removed by "unset", or unchanged."""
    if spec is MISSING:
        return Level(was.level, was.filter_spec, was.filter)
    if spec == "unset":
        return Level(was.level)
    if type(spec) is not dict:
        raise MongoError(Code.BAD_VALUE, "Expected an object, or the string 'unset'.")
    compiled = compile_filter(spec, request.node.contexts.without_client(None, scripts=False))
    return Level(was.level, filter_document(compiled.tree), compiled)


async def top(request: Request[Member]) -> Reply:
    """Return the operation counts and times of each collection, in microseconds."""
    member = request.node
    totals: Document = {"note": "all times in microseconds"}
    stored = {c.ns: c.usage for c in member.engine.catalog.all() if c.usage is not None}
    usages = member.operations.counters.absent | stored
    return {"totals": totals | {ns: usages[ns].top() for ns in sorted(usages)}}


COMMANDS = (bind("profile", profile), bind("top", top))
