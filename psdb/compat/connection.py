"""Sends the steps of a case to a server, exactly as written."""

from __future__ import annotations

from typing import Any, Final

from bson import Int64, Timestamp
from bson.codec_options import CodecOptions, DatetimeConversion
from msgspec.structs import replace
from pymongo import MongoClient
from pymongo.client_session import ClientSession

from psdb.compat.answers import answer_of, value_at
from psdb.compat.cases import DATABASE, Answers, Case, Step, Topology, View
from psdb_base.documents.values import Document

CODEC: Final[CodecOptions[Document]] = CodecOptions(
    datetime_conversion=DatetimeConversion.DATETIME_MS,
    unicode_decode_error_handler="backslashreplace",
)
_TRANSACTIONS_PER_CASE: Final = 1000
_EVENT_WAIT_MS: Final = 5
_EVENT_POLLS_MAX: Final = 80


class Connection:
    """A client of one deployment, with the sessions and cursors of the current case."""

    def __init__(self, client: MongoClient[Document]) -> None:
        self._client = client
        self._databases = {name: client[name] for name in (DATABASE, "admin", "local")}
        self._sessions: dict[str, ClientSession] = {}
        self._transaction_base = 0
        self._saved: Document = {}
        self._operation_time = Timestamp(0, 0)
        hello = self.command({"hello": 1}, "admin")
        self.topology = Topology.REPLICA_SET if "setName" in hello else Topology.STANDALONE
        if hello.get("msg") == "isdbgrid":
            self.topology = Topology.SHARDED

    def command(self, command: Document, database: str = DATABASE, session: str = "") -> Document:
        """Run a command and return its reply, even if that is an error."""
        return self._databases[database].command(
            command, check=False, codec_options=CODEC, session=self._session(session)
        )

    def _session(self, name: str) -> ClientSession | None:
        if name and name not in self._sessions:
            self._sessions[name] = self._client.start_session(causal_consistency=False)
        return self._sessions.get(name)

    def run(self, case: Case) -> Answers:
        """Run a case, and then end the transactions and cursors that it left open."""
        self._saved = {}
        self._transaction_base += _TRANSACTIONS_PER_CASE
        answers = []
        transactions: dict[str, Any] = {}
        cursors = []
        for step in case.steps:
            command = self._resolve(step.command) if self._saved else step.command
            if "txnNumber" in command:
                number = Int64(self._transaction_base + command["txnNumber"])
                command = command | {"txnNumber": number}
                if "startTransaction" in command:
                    transactions[step.session] = number
            reply = self._run_step(step, command)
            if step.keep_cursor and value_at(reply, "cursor.id"):
                cursors.append((step, reply["cursor"]))
            self._saved |= {name: value_at(reply, path) for name, path in step.save.items()}
            reply.pop("cursor", None)
            answers.append(answer_of(step, reply, self.topology))
        for session, number in transactions.items():
            abort = {"abortTransaction": 1, "txnNumber": number, "autocommit": False}
            self.command(abort, "admin", session)
        for step, cursor in cursors:
            self._kill(step, cursor)
        return answers

    def read(self, case: Case) -> Answers:
        """Run a case that `is_read`. Several threads may call this method at once."""
        (step,) = case.steps
        # An implicit session could go to another thread between a command and its `getMore`.
        step = replace(step, session=case.name)
        with self._client.start_session(causal_consistency=False) as session:
            self._sessions[case.name] = session
            reply = self._run_step(step, step.command)
            del self._sessions[case.name]
        reply.pop("cursor", None)
        return [answer_of(step, reply, self.topology)]

    def _resolve(self, value: Any) -> Any:
        if isinstance(value, dict):
            if "$saved" in value:
                return self._saved.get(value["$saved"])
            return {name: self._resolve(field) for name, field in value.items()}
        return [self._resolve(item) for item in value] if isinstance(value, list) else value

    def _run_step(self, step: Step, command: Document) -> Document:
        """Return the step's reply, with the results of its cursor in `documents`."""
        reply = self.command(command, step.database, step.session)
        if step.view is not View.EVENTS and "operationTime" in reply:
            self._operation_time = max(self._operation_time, reply["operationTime"])
        if "cursor" not in reply:
            return reply
        cursor = reply["cursor"]
        documents = cursor.get("firstBatch", cursor.get("nextBatch"))
        polls = 0
        while cursor["id"] and not step.keep_cursor:
            more = {"getMore": cursor["id"], "collection": _collection_of(cursor)}
            more |= {name: command[name] for name in ("txnNumber", "autocommit") if name in command}
            if step.view is View.EVENTS:
                if self._has_caught_up(cursor) or polls == _EVENT_POLLS_MAX:
                    self._kill(step, cursor)
                    break
                polls += 1
                more["maxTimeMS"] = _EVENT_WAIT_MS * polls
                if polls.bit_count() == 1:  # an idle shard would hold the stream back for seconds
                    self.command({"appendOplogNote": 1, "data": {"psdb": "compat"}}, "admin")
            continued = self.command(more, step.database, step.session)
            if not continued.get("ok"):
                return continued
            cursor = continued["cursor"]
            documents += cursor["nextBatch"]
        return reply | {"documents": documents}

    def _has_caught_up(self, cursor: Document) -> bool:
        """Return whether a change stream has passed the last operation of the case."""
        token = value_at(cursor, "postBatchResumeToken._data")
        if not isinstance(token, str):
            return False
        # A resume token begins with a type byte and the cluster time.
        return Timestamp(int(token[2:10], 16), int(token[10:18], 16)) > self._operation_time

    def _kill(self, step: Step, cursor: Document) -> None:
        kill = {"killCursors": _collection_of(cursor), "cursors": [cursor["id"]]}
        self.command(kill, step.database, step.session)


def _collection_of(cursor: Document) -> str:
    namespace: str = cursor["ns"]
    return namespace.partition(".")[2]
