"""Evaluation of write concerns against a replica set configuration.

Every acknowledged write is already durable on a majority. Only stricter concerns need further
waiting: a larger number of data members, or a mode from `settings.getLastErrorModes`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_server.arguments.fields import is_number
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.write_replies import failure, unknown

Reached = Callable[[MemberConfig], bool]


def is_more_than_majority(config: ReplSetConfig, w: Any) -> bool:
    """Return whether `w` may require more than the majority that every write reaches."""
    if is_number(w):
        return int(w) > max(1, config.majority - sum(row.is_arbiter for row in config.voters))
    return bool(w != "majority")


def unsatisfiable(config: ReplSetConfig, concern: Document) -> Document | None:
    """Return the `writeConcernError` if this set can never meet the concern, or else None."""
    w = concern.get("w", 1)
    if is_number(w):
        if int(w) <= len(config.data_members):
            return None
        return failure(Code.UNSATISFIABLE_WRITE_CONCERN, "Not enough data-bearing nodes", concern)
    if w == "majority":
        return None
    mode = _mode(config, w)
    if mode is None:
        return unknown(w, concern)
    if not _mode_met(config, mode, lambda _: True):
        shown = text_of(w) if type(w) is dict else f'"{w}"'
        message = f"Not enough nodes match write concern mode {shown}"
        return failure(Code.UNSATISFIABLE_WRITE_CONCERN, message, concern)
    return None


def is_met(config: ReplSetConfig, w: Any, reached: Reached) -> bool:
    """Return whether the members that have the write satisfy `w`."""
    if is_number(w):
        return sum(1 for row in config.data_members if reached(row)) >= int(w)
    if w == "majority":
        return sum(1 for row in config.voters if reached(row)) >= config.majority
    mode = _mode(config, w)
    return mode is not None and _mode_met(config, mode, reached)


def _mode(config: ReplSetConfig, w: Any) -> Document | None:
    """Return the number of distinct values required per tag, or None for an unknown mode."""
    if type(w) is dict:
        known = {tag for row in config.members for tag in row.tags}
        return w if known.issuperset(w) else None
    mode: Document | None = config.settings["getLastErrorModes"].get(w)
    return mode


def _mode_met(config: ReplSetConfig, mode: Document, reached: Reached) -> bool:
    for tag, least in mode.items():
        values = {row.tags[tag] for row in config.members if tag in row.tags and reached(row)}
        if len(values) < int(least):
            return False
    return True


def timed_out(concern: Document) -> Document:
    """Return the `writeConcernError` of a concern that was not met within its `wtimeout`."""
    error = failure(Code.WRITE_CONCERN_FAILED, "waiting for replication timed out", concern)
    error["errInfo"] = {"wtimeout": True, **error["errInfo"]}
    return error


def interrupted(concern: Document, cause: MongoError) -> Document:
    """Return the `writeConcernError` of a wait that `maxTimeMS` or `killOp` has ended."""
    return failure(cause.code, cause.message, concern)
