"""Reads the oplog, and runs MongoDB's database tools."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson import Timestamp
from pymongo import MongoClient
from pymongo.collection import Collection

from e2e.cluster.up import Cluster
from support.servers import ROOT

Client = MongoClient[dict[str, Any]]
TOOLS = os.environ.get("PSDB_MONGO_TOOLS", "")
"""The directory of `mongodump` and `mongorestore`, if they are not on the PATH."""


def deployment(directory: Path) -> Iterator[Client]:
    flags = ("--replset", "rs0", "--replicas", "1", "--durability", "none")
    with Cluster(directory / "data", *flags) as running, MongoClient(running.uri) as made:
        yield made


def oplog(client: Client) -> Collection[dict[str, Any]]:
    return client.local["oplog.rs"]


def newest(client: Client) -> Timestamp:
    found: Timestamp = next(oplog(client).find().sort("$natural", -1).limit(1))["ts"]
    return found


def tool(name: str) -> str:
    found = shutil.which(name, path=TOOLS or None) or shutil.which(name, path=ROOT / ".tools/bin")
    if found is None:
        pytest.skip(f"{name} is not installed")
    return found


def uri(client: Client) -> str:
    host, port = client.address or ("", 0)
    return f"mongodb://{host}:{port}/?replicaSet=rs0"
