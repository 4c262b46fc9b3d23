"""Reporting of transactions in `currentOp` and in the slow-operation log."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_world.log import Logger
from psdb_world.ports import Clock

if TYPE_CHECKING:
    from psdb_shardsvr.transactions.session_transaction import SessionTransaction


def fields(clock: Clock, transaction: SessionTransaction, running_seconds: float = 0) -> Document:
    """Return the `transaction` field of a `currentOp` entry.

    `running_seconds` is the elapsed time of the transaction's running command, if any.
    """
    open_seconds = clock.monotonic() - transaction.began
    open_micros = int(open_seconds * 1_000_000)
    active_micros = min(
        open_micros, int((transaction.active_seconds + running_seconds) * 1_000_000)
    )
    began_ms = clock.now_ms() - int(open_seconds * 1000)
    expires_ms = began_ms + transaction.lifetime_seconds * 1000
    return {
        "transaction": {
            "parameters": {
                "txnNumber": Int64(transaction.number),
                "txnRetryCounter": 0,
                "autocommit": False,
                "readConcern": transaction.read_concern or {"level": "local"},
            },
            "readTimestamp": Timestamp(0, 0),
            "startWallClockTime": _iso(began_ms),
            "timeOpenMicros": Int64(open_micros),
            "timeActiveMicros": Int64(active_micros),
            "timeInactiveMicros": Int64(open_micros - active_micros),
            "expiryTime": _iso(expires_ms),
        }
    }


def _iso(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")


def log_slow(log: Logger, clock: Clock, slow_ms: int, transaction: SessionTransaction) -> None:
    """Log a finished transaction if it was open for at least `slow_ms`."""
    seconds = clock.monotonic() - transaction.began
    if seconds * 1000 < slow_ms:
        return
    active = int(transaction.active_seconds * 1_000_000)
    log.info(
        51802,
        "transaction",
        parameters={
            "lsid": transaction.lsid.document,
            "txnNumber": transaction.number,
            "autocommit": False,
            "readConcern": transaction.read_concern or {"level": "local"},
        },
        terminationCause="committed" if transaction.is_committed else "aborted",
        timeActiveMicros=active,
        timeInactiveMicros=int(seconds * 1_000_000) - active,
        wasPrepared=transaction.work.prepared is not None,
        durationMillis=int(seconds * 1000),
    )


def idle_row(host: str, clock: Clock, transaction: SessionTransaction) -> Document:
    """Return the `currentOp` entry of an open transaction that has no running command."""
    row: Document = {"type": "idleSession", "host": host, "desc": "inactive transaction"}
    connection = transaction.connection
    if connection is not None:
        row |= {"client": connection.peer_name, "connectionId": connection.id}
        if connection.client:
            row["appName"] = connection.client.get("application", {}).get("name", "")
            row["clientMetadata"] = connection.client
    lsid = transaction.lsid
    return row | {
        "lsid": lsid.reported,
        **fields(clock, transaction),
        "waitingForLock": False,
        "active": False,
        "locks": {},
        "lockStats": {},
    }
