"""Reads for a page that draws on several shards, of which some may be down.

A command that needs such a shard waits for it. The parts of a page are therefore read side by side,
each with a short time limit, and a part that fails is reported in place of its value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

import pymongo
from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from psdb.client import topology
from psdb.dashboard.errors import describe_failure, is_refusal
from psdb.dashboard.sessions import connection_status
from psdb_base.documents.values import Document

PART_SECONDS: Final = 3.0
_THREADS: Final = 16


def read_part(read: Callable[[], Document]) -> Document:
    """Return the result of `read`, or a document whose `gap` says why there is none."""
    try:
        with pymongo.timeout(PART_SECONDS):
            return read()
    except PyMongoError as error:
        return {"gap": describe_failure(error)}


def read_parts[T](read: Callable[[T], Document], items: Iterable[T]) -> list[Document]:
    with ThreadPoolExecutor(_THREADS) as pool:
        return list(pool.map(lambda item: read_part(lambda: read(item)), items))


def read_listing[T](read: Callable[[bool], Iterable[T]]) -> tuple[list[T], Document]:
    """Return a whole list or else the user's share of it, and then a `gap` that says so.

    `read` takes whether to list only what the user has privileges on. A server does not say
    whether such a list omits anything.
    """
    try:
        return list(read(False)), {}
    except OperationFailure as error:
        if not is_refusal(error):
            raise
        return list(read(True)), {"gap": describe_failure(error)}


def known_databases(client: MongoClient[Document]) -> set[str]:
    """Return the databases that the catalog or the user's privileges name. It asks no shard."""
    privileges = connection_status(client, privileges=True).get("authenticatedUserPrivileges", ())
    names = {one["resource"].get("db") for one in privileges}
    with suppress(PyMongoError), pymongo.timeout(PART_SECONDS):
        names |= {row["_id"] for row in topology.config_database(client)["databases"].find()}
    return {name for name in names if name} - {"local"}
