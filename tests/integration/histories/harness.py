"""Runs a history (a fixed interleaving of several clients' commands) and keeps its transcript."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from bson import json_util
from bson.binary import Binary
from bson.int64 import Int64

from support.servers import RawClient
from support.waiting import wait_until

type Document = dict[str, Any]
ANSWERS: Final = Path(__file__).with_name("answers.json")
MEMBER: Final = "member"
CLUSTER: Final = "cluster"
HISTORIES: Final[dict[str, Callable[[Run], None]]] = {}
"""The histories, by `topology/name`."""

_REPORTED: Final = (
    "n",
    "nModified",
    "nErrors",
    "retriedStmtId",
    "retriedStmtIds",
    "value",
    "values",
)
_UNSTABLE: Final = frozenset(
    {"clusterTime", "collectionUUID", "commitTimestamp", "dropTarget", "lsid", "prevOpTime"}
    | {"indexBuildUUID", "ts", "ui", "uuid", "wall", "wallTime"}
)
"""Fields whose presence is compared, but not their values."""


def history(*topologies: str) -> Callable[[Callable[[Run], None]], Callable[[Run], None]]:
    """Register a history for some topologies, or for both."""

    def register(function: Callable[[Run], None]) -> Callable[[Run], None]:
        for topology in topologies or (MEMBER, CLUSTER):
            HISTORIES[f"{topology}/{function.__name__}"] = function
        return function

    return register


def recorded() -> dict[str, list[str]]:
    """Return MongoDB's transcripts."""
    transcripts: dict[str, list[str]] = json.loads(ANSWERS.read_text(encoding="utf-8"))
    return transcripts


def transcript_of(key: str, port: int) -> list[str]:
    run = Run(port, f"h{list(HISTORIES).index(key)}_{uuid.uuid4().hex[:8]}", key)
    try:
        HISTORIES[key](run)
    finally:
        run.close()
    return run.transcript


def stable(value: Any) -> Any:
    """Return a value without the times and identifiers that differ between runs."""
    if type(value) is list:
        return [stable(item) for item in value]
    if type(value) is dict:
        return {name: "*" if name in _UNSTABLE else stable(item) for name, item in value.items()}
    return value


def outcome(reply: Document) -> Any:
    """Return the part of a reply that a transcript shows."""
    if not reply["ok"]:
        return [reply["code"], *reply.get("errorLabels", ())]
    if "cursor" in reply and "nErrors" not in reply:
        return reply["cursor"].get("firstBatch", reply["cursor"].get("nextBatch"))
    shown = {name: reply[name] for name in _REPORTED if name in reply}
    if "nErrors" in reply:
        shown.pop("retriedStmtIds", None)  # only mongos has it for bulkWrite
    if "writeErrors" in reply:
        shown["writeErrors"] = [[row["index"], row["code"]] for row in reply["writeErrors"]]
    return shown or "ok"


class Client:
    """A connection whose commands appear in the transcript."""

    def __init__(self, run: Run, name: str) -> None:
        self._run = run
        self.name = name
        self.connection = RawClient(("127.0.0.1", run.port), 60)

    def fields(self) -> Document:
        return {}

    def send(self, command: Document, db: str | None = None) -> Document:
        """Run a command without adding it to the transcript."""
        fields = {name: value for name, value in self.fields().items() if name not in command}
        return self.connection.command({**command, **fields, "$db": db or self._run.db})

    def __call__(self, command: Document, db: str | None = None) -> Document:
        reply = self.send(command, db)
        verb, target = next(iter(command.items()))
        step = f"{self.name} {verb} {target if type(target) is str else ''}"
        self._run.note(step.strip(), outcome(reply))
        return reply

    def find(self, name: str, db: str | None = None, **options: Any) -> Document:
        return self({"find": name, "sort": {"_id": 1}, **options}, db)

    def aggregate(self, name: str | int, *stages: Document, db: str | None = None) -> Document:
        return self({"aggregate": name, "pipeline": list(stages), "cursor": {}}, db)

    def insert(self, name: str, *documents: Document, db: str | None = None) -> Document:
        return self({"insert": name, "documents": list(documents)}, db)

    def update(self, name: str, query: Document, change: Any, **options: Any) -> Document:
        return self({"update": name, "updates": [{"q": query, "u": change, **options}]})

    def delete(self, name: str, query: Document, limit: int = 1) -> Document:
        return self({"delete": name, "deletes": [{"q": query, "limit": limit}]})

    def get_more(self, reply: Document, name: str) -> Document:
        return self({"getMore": Int64(reply["cursor"]["id"]), "collection": name})


class Session(Client):
    """A session. Its commands belong to the transaction, write or snapshot that began last."""

    def __init__(self, run: Run, name: str) -> None:
        super().__init__(run, name)
        self.lsid = {"id": Binary(uuid.uuid4().bytes, 4)}
        self.number = 0
        self._each: Document = {}
        self._first: Document = {}

    def fields(self) -> Document:
        first, self._first = self._first, {}
        return {"lsid": self.lsid, **self._each, **first}

    def begin(self, level: str | None = None, *, step: int = 1) -> Session:
        """Make the next command start a transaction."""
        self.number += step
        self._each = {"txnNumber": Int64(self.number), "autocommit": False}
        self._first = {"startTransaction": True}
        if level:
            self._first["readConcern"] = {"level": level}
        return self

    def retryable(self, *, step: int = 1) -> Session:
        self.number += step
        self._each = {"txnNumber": Int64(self.number)}
        return self

    def plain(self) -> Session:
        self._each = {}
        return self

    def snapshot(self, name: str) -> Session:
        """Read a collection at the current time, at which all later reads happen as well."""
        self._each = {"readConcern": {"level": "snapshot"}}
        time = self.find(name)["cursor"]["atClusterTime"]
        self._each = {"readConcern": {"level": "snapshot", "atClusterTime": time}}
        return self

    def commit(self, **options: Any) -> Document:
        return self({"commitTransaction": 1, **options}, "admin")

    def abort(self) -> Document:
        return self({"abortTransaction": 1}, "admin")


class Run:
    """One run of a history, in a database of its own.

    Attributes:
        other: A client without a session.
        shards: The names of the shards, of which the first is the database's primary shard.
    """

    def __init__(self, port: int, db: str, key: str) -> None:
        self.port, self.db = port, db
        self.transcript: list[str] = []
        self.other = Client(self, "other")
        self._sessions: list[Session] = []
        self.shards: list[str] = []
        if key.startswith(CLUSTER):
            self.shards = sorted(row["_id"] for row in self.admin({"listShards": 1})["shards"])
            self.admin({"enableSharding": db, "primaryShard": self.shards[0]})

    def note(self, step: str, value: Any) -> None:
        line = f"{step}: {json_util.dumps(stable(value))}"
        self.transcript.append(line.replace(self.db, "DB").replace('"', "'"))

    def do(self, command: Document, db: str | None = None) -> Document:
        """Run a command that must succeed, without adding it to the transcript."""
        reply = self.other.send(command, db)
        assert reply["ok"], reply
        assert "writeErrors" not in reply, reply
        return reply

    def admin(self, command: Document) -> Document:
        return self.do(command, "admin")

    def fill(self, name: str, *documents: Document) -> Document:
        concern = {"w": "majority"}
        return self.do({"insert": name, "documents": list(documents), "writeConcern": concern})

    def index(self, name: str, field: str, **options: Any) -> None:
        self.do({"createIndexes": name, "indexes": [{"key": {field: 1}, "name": field, **options}]})

    def rename(self, name: str, to: str, **options: Any) -> None:
        self.admin({"renameCollection": f"{self.db}.{name}", "to": f"{self.db}.{to}", **options})

    def shard(self, name: str) -> None:
        """Create a collection whose documents with a negative `_id` are on the second shard."""
        ns = f"{self.db}.{name}"
        self.admin({"shardCollection": ns, "key": {"_id": 1}})
        self.admin({"split": ns, "middle": {"_id": 0}})
        self.admin({"moveChunk": ns, "find": {"_id": -1}, "to": self.shards[1]})
        self.fill(name, {"_id": -1}, {"_id": 1})

    def session(self) -> Session:
        self._sessions.append(Session(self, "abcdefghijklmnop"[len(self._sessions)]))
        return self._sessions[-1]

    def transaction(self, level: str | None = None) -> Session:
        return self.session().begin(level)

    @contextmanager
    def blocked(self, command: Document) -> Iterator[None]:
        """Start a command that waits for a transaction, and note its outcome after the block."""
        client, comment = Client(self, "blocked"), uuid.uuid4().hex
        running = [{"$currentOp": {}}, {"$match": {"command.comment": comment}}]
        with ThreadPoolExecutor(1) as pool:
            reply = pool.submit(client.send, {**command, "comment": comment})
            wait_until(
                lambda: outcome(self.admin({"aggregate": 1, "pipeline": running, "cursor": {}}))
            )
            yield
            self.note("blocked", outcome(reply.result()))
        client.connection.close()

    def close(self) -> None:
        for session in self._sessions:
            session.begin(step=0).fields()
            session.send({"abortTransaction": 1}, "admin")
            session.connection.close()
        self.do({"dropDatabase": 1})
        self.other.connection.close()
