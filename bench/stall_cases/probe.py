"""A server under measurement: loads a case's data, sends its commands, and pings meanwhile."""

from __future__ import annotations

import json
import re
import select
import socket
import struct
import subprocess
import sys
import time
import uuid
from pathlib import Path
from typing import Any, NamedTuple, Self

import bson
import stretches
from bson.raw_bson import RawBSONDocument
from stretches import Stretch

from stall_cases.model import Case, Data, Deployment, Document
from support.sources import ROOT
from support.waiting import wait_until

MEMBER = [sys.executable, "-m", "psdb", "shardsvr"]
_UP = [sys.executable, "-m", "psdb", "up"]
_PING_SECONDS = 0.005
_SEQUENCES = {"insert": "documents", "update": "updates", "delete": "deletes", "bulkWrite": "ops"}
_INTERNAL_ERROR = 1
_SMALL = 10
"""The size of the data when only the request grows."""


class Cost(NamedTuple):
    """The result of one run. `stretch` is the longest one in PSDB's stall log."""

    stall: float
    seconds: float
    megabytes: float
    error: str
    is_crash: bool
    stretch: Stretch

    def __str__(self) -> str:
        return f"stall {self.stall:.2f} s, CPU {self.seconds:.2f} s {self.error} {self.stretch}"


def _message(command: Document) -> bytes:
    """Encode an OP_MSG, with the statements of a write as a document sequence, as drivers do."""
    body, sequence = {**command, "$db": command.get("$db", "stalls")}, b""
    if name := _SEQUENCES.get(next(iter(body))):
        payload = name.encode() + b"\0" + b"".join(map(bson.encode, body.pop(name)))
        sequence = b"\1" + struct.pack("<i", 4 + len(payload)) + payload
    sections = b"\0" + bson.encode(body) + sequence
    return struct.pack("<iiiiI", 20 + len(sections), 1, 0, 2013, 0) + sections


def _receive(connection: socket.socket) -> RawBSONDocument:
    def read(size: int) -> bytes:
        data = connection.recv(size, socket.MSG_WAITALL)
        if len(data) < size:
            raise ConnectionResetError("the server closed the connection")
        return data

    return RawBSONDocument(read(struct.unpack("<i", read(4))[0] - 4)[17:])


def _substituted(value: Any, values: Document) -> Any:
    """Replace the placeholders in the small parts of a command."""
    if type(value) is dict and len(value) < 10:
        return {name: _substituted(item, values) for name, item in value.items()}
    if type(value) is list and len(value) < 10:
        return [_substituted(item, values) for item in value]
    return values.get(value, value) if type(value) is str else value


_PING = _message({"ping": 1})


def command_line(deployment: Deployment, member: list[str] = MEMBER) -> list[str]:
    """Return the command that starts a deployment. `member` may name MongoDB's server instead."""
    return {
        "member": [*member, "--replSet", "stalls"],
        "standalone": member,
        "router": _UP,
        "replica set": [*_UP, "--replset", "stalls", "--replicas", "2"],
        "shards": [*_UP, "--shards", "2"],
    }[deployment]


def _connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port))
    _run(connection, {"hello": 1})
    return connection


def _run(connection: socket.socket, command: Document) -> RawBSONDocument:
    connection.sendall(_message(command))
    reply = _receive(connection)
    if not reply["ok"] or "writeErrors" in reply:
        raise RuntimeError(bson.decode(reply.raw))
    return reply


class _Process:
    """One server process, and the connection that pings it."""

    def __init__(self, port: int, pid: int | None = None) -> None:
        self.pinger = wait_until(lambda: _connect(port), interval=0.1)
        self.pid = pid or _run(self.pinger, {"serverStatus": 1})["pid"]
        self.pinged_at: float | None = None

    def cpu_seconds(self) -> float:
        return time.clock_gettime(~self.pid << 3 | 2)  # what clock_getcpuclockid(3) returns

    def megabytes(self, field: str) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text(encoding="ascii")
        found = re.search(rf"{field}:\s+(\d+)", status)
        return int(found[1]) / 1024 if found else 0

    def reset_peak(self) -> None:
        Path(f"/proc/{self.pid}/clear_refs").write_text("5", encoding="ascii")


class Probe:
    """A deployment. Its stall is the longest of any process; CPU time and memory are summed.

    Attributes:
        ping_seconds: The time between a ping's reply and the next ping.
    """

    def __init__(self, directory: Path, program: list[str], cpu_seconds_max: float) -> None:
        self._directory = directory
        self._program = program
        self._cpu_seconds_max = cpu_seconds_max
        self.ping_seconds = _PING_SECONDS
        self._starts = 0
        self._values: Document = {}

    def __enter__(self) -> Self:
        self._starts += 1
        self._dbpath = dbpath = self._directory / str(self._starts)
        dbpath.mkdir(parents=True)
        self._log = dbpath.with_suffix(".log")
        is_cluster = bool({"--replicas", "--shards"} & set(self._program))
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = 0 if is_cluster else free.getsockname()[1]  # the next ports may be in use
        flags = ["--port", str(port), "--dbpath", str(dbpath)]
        flags += ["--setParameter", "transactionLifetimeLimitSeconds=3600"]  # for a busy machine
        flags += stretches.FLAGS if self._program[0] == sys.executable else ()
        self._stall_log = stretches.StallLog(self._directory)
        with self._log.open("wb") as log:
            self._process = subprocess.Popen(
                [*self._program, *flags], stdout=log, stderr=log, cwd=ROOT
            )
        self.pid = self._process.pid
        self._loaded: tuple[str, int] | None = None
        if is_cluster:
            port = self._join_cluster()
        else:
            self._servers = [_Process(port, self.pid)]
        self._client = _connect(port)
        self._values["MEMBERS"] = members = [{"_id": 0, "host": f"127.0.0.1:{port}"}]
        if "--replSet" in self._program:
            self._command(
                {"replSetInitiate": {"_id": "stalls", "members": members}, "$db": "admin"}
            )
        wait_until(lambda: self._command({"hello": 1})["isWritablePrimary"], interval=0.1)
        return self

    def _join_cluster(self) -> int:
        """Connect to every process of `psdb up`; return the port of the router or the primary."""
        wait_until(lambda: b"PSDB is ready" in self._log.read_bytes(), seconds=60, interval=0.1)
        rows = json.loads((self._dbpath / "cluster.json").read_bytes())["processes"]
        self._servers = [_Process(row["port"]) for row in rows]
        hellos = [_run(server.pinger, {"hello": 1}) for server in self._servers]
        ranks = [("setName" not in hello, hello["isWritablePrimary"]) for hello in hellos]
        return rows[ranks.index(max(ranks))]["port"]

    def __exit__(self, *_: object) -> None:
        self._client.close()
        for server in self._servers:
            server.pinger.close()
        if len(self._servers) > 1:
            self._process.terminate()  # the supervisor stops its children
        else:
            self._process.kill()
        self._process.wait()

    @staticmethod
    def parts(command: Document) -> list[Document]:
        """Return the first of each kind of BSON document in a command's message."""
        name = _SEQUENCES.get(next(iter(command)))
        return command[name][:1] if name else [command]

    def _command(self, command: Document) -> RawBSONDocument:
        return _run(self._client, command)

    def _cpu_seconds(self) -> float:
        return sum(server.cpu_seconds() for server in self._servers)

    def _megabytes(self, field: str) -> float:
        return sum(server.megabytes(field) for server in self._servers)

    def _load(self, data: Data, size: int) -> None:
        if self._loaded == (data.name, size):
            return
        self._command({"dropDatabase": 1})
        if "--shards" in self._program:
            self._command({"enableSharding": "stalls", "primaryShard": "shard0", "$db": "admin"})
        self._values["LOADED"] = self._command({"create": "c", **data.options}).get("operationTime")
        for number, key in enumerate(data.indexes):
            self._command({"createIndexes": "c", "indexes": [{"key": key, "name": f"i{number}"}]})
        if documents := data.documents(size):
            self._command({"insert": "c", "documents": documents})
        if data.search_indexes:
            self._command({"createSearchIndexes": "c", "indexes": data.search_indexes})
        self._loaded = data.name, size

    def forget_data(self) -> None:
        """Make the next case load its data again."""
        self._loaded = None

    def run(self, case: Case, size: int) -> Cost:
        """Run a case at one size. A server that crashes or takes too long is replaced."""
        self._load(case.data, size if case.scales_data else _SMALL)
        if case.modifies:
            self.forget_data()
        sent = case.commands(size)
        for server in self._servers:
            server.reset_peak()
        resident = self._megabytes("VmRSS")
        self._stall_log.stretches()  # those of the load
        self._began = self._last = self._cpu_seconds()
        self._stall, error, is_crash, is_lost = 0.0, "", False, False
        try:
            error, is_crash = self._send_all([sent] if isinstance(sent, dict) else sent)
        except OSError as failure:
            error, is_lost = str(failure), True
            is_crash = isinstance(failure, TimeoutError) or self._process.poll() is not None
        megabytes = max(0, self._megabytes("VmHWM") - resident)
        if case.is_refused and not is_crash:
            error = "" if error else "the command succeeded"
        stretch = self._stall_log.longest()
        cost = Cost(self._stall, self._last - self._began, megabytes, error, is_crash, stretch)
        if is_lost:
            self.__exit__()
            self.__enter__()
        return cost

    def _send_all(self, commands: list[Document]) -> tuple[str, bool]:
        """Return the first error, if any, and whether it is an internal error."""
        session = {"lsid": {"id": bson.Binary.from_uuid(uuid.uuid4())}, "txnNumber": bson.Int64(1)}
        first: Document = {"startTransaction": True}
        for command in commands:
            if "autocommit" in command:
                command, first = command | session | first, {}
            self._client.sendall(_message(_substituted(command, self._values)))
            self._ping(until_reply=True)
            reply = _receive(self._client)
            self._ping()  # work may remain after the reply
            failure = reply.get("writeErrors", [None if reply["ok"] else reply])[0]
            if failure is not None:
                code = failure.get("code")
                return f"{failure['errmsg'][:70]} ({code})", code == _INTERNAL_ERROR
            if len(commands) > 1 and "cursor" in reply:
                self._values["CURSOR"] = reply["cursor"]["id"]
        return "", False

    def _ping(self, *, until_reply: bool = False) -> None:
        """Ping each process once, or repeatedly until the client's command is answered."""
        is_due = True
        while True:
            for server in self._servers:
                if is_due and server.pinged_at is None:
                    server.pinged_at = server.cpu_seconds()
                    server.pinger.sendall(_PING)
            waiting = [server for server in self._servers if server.pinged_at is not None]
            if not waiting and not until_reply:
                return
            sockets = [server.pinger for server in waiting] + [self._client] * until_reply
            seconds = 0.5 if len(waiting) == len(self._servers) else self.ping_seconds
            ready = select.select(sockets, [], [], seconds)[0]
            for server in waiting:
                self._stall = max(self._stall, server.cpu_seconds() - server.pinged_at)
                if server.pinger in ready:
                    _receive(server.pinger)
                    server.pinged_at = None
            self._last = self._cpu_seconds()
            if self._last - self._began > self._cpu_seconds_max:
                raise TimeoutError("abandoned")
            until_reply = until_reply and self._client not in ready
            is_due = until_reply and not ready
