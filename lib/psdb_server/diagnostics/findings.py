"""Findings: the problems that a server can name, each with its cause and its remedy.

`Node.findings` returns what one server knows, which `replSetGetStatus`, `serverStatus`, the metrics
and the log present. That view may be stale, so it never has a command that changes a configuration.
`psdb status` and routers add those, after a `survey` of all servers and a `verdict` on the answers.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from enum import StrEnum
from typing import Final

import msgspec

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_wire.identity import NO_SHARD, WrongServerError
from psdb_wire.protocol import UPGRADE_PATH
from psdb_world.ports import Network

ERROR: Final = "error"
"""The severity of a finding that stops writes."""
WARNING: Final = "warning"
CHECK_SECONDS: Final = 15.0
"""How long `psdbHealth` waits for its test write, which a slow disk must be able to finish."""
REFERRAL: Final = ". For a command, run psdb status with the addresses of all members"
"""The end of a remedy that depends on what the other servers know."""
LOST_SET_REMEDY: Final = (
    "Start its members on their original data directories. If those are lost, restore the whole "
    "cluster from a backup with psdb restore"
)


class Kind(StrEnum):
    """The kinds of findings. Each needs a test of its remedy, and a row in the manual."""

    CLOCK_SKEW = "clockSkew"
    CONFLICTING_SETS = "conflictingSets"
    CONNECTION_LIMIT = "connectionLimit"
    CRITICAL_SECTION = "criticalSection"
    DAMAGE_WITHOUT_SOURCE = "damageWithoutSource"
    DIFFERING_INDEXES = "differingIndexes"
    DIFFERING_SETTINGS = "differingSettings"
    EXPIRING_CERTIFICATE = "expiringCertificate"
    FAILED_DISK = "failedDisk"
    FAILING_SYNC = "failingSync"
    FAIL_POINT = "failPoint"
    FILLING_ARBITER = "fillingArbiter"
    FILLING_DISK = "fillingDisk"
    FOREIGN_DATA = "foreignData"
    FSYNC_LOCKED = "fsyncLocked"
    FULL_ARBITER = "fullArbiter"
    FULL_DISK = "fullDisk"
    HEALING = "healing"
    IDLE_TRANSACTION = "idleTransaction"
    INVALID_CERTIFICATE = "invalidCertificate"
    LAG_NEAR_JOURNAL_END = "lagNearJournalEnd"
    LOST_DELAY = "lostDelay"
    LOST_VOTERS = "lostVoters"
    MISPLACED_DIRECTORY = "misplacedDirectory"
    NEEDS_RESTART = "needsRestart"
    NEEDS_SYNC = "needsSync"
    NOT_INITIATED = "notInitiated"
    NO_COMMIT = "noCommit"
    NO_MAJORITY = "noMajority"
    NO_PRIMARY = "noPrimary"
    NO_SHARDS = "noShards"
    NO_TEMPORARY_SPACE = "noTemporarySpace"
    OLD_VERSION = "oldVersion"
    OUTSIDE_SET = "outsideSet"
    PARTIAL_BACKUP = "partialBackup"
    PARTITIONED = "partitioned"
    QUEUED_REQUESTS = "queuedRequests"
    REFUSED_CONNECTION = "refusedConnection"
    REFUSED_LOGIN = "refusedLogin"
    REMOVED = "removed"
    REPLACED_DIRECTORY = "replacedDirectory"
    SESSION_LIMIT = "sessionLimit"
    SLOW_CLIENTS = "slowClients"
    STALLED_DISK = "stalledDisk"
    STANDALONE_WRITES = "standaloneWrites"
    STOPPED_BACKUP = "stoppedBackup"
    UNDECIDED_TRANSACTION = "undecidedTransaction"
    UNMET_WRITE_CONCERN = "unmetWriteConcern"
    UNREACHABLE = "unreachable"
    UNREACHABLE_SET = "unreachableSet"
    UNRESOLVED_NAME = "unresolvedName"
    WAITING_WRITES = "waitingWrites"
    WRITES_BLOCKED = "writesBlocked"
    WRONG_ADDRESS = "wrongAddress"
    WRONG_SERVER = "wrongServer"


SILENT: Final = (Kind.UNREACHABLE, Kind.UNRESOLVED_NAME)
_SETTING_COMMANDS: Final[dict[str, Document]] = {
    Kind.UNMET_WRITE_CONCERN: {
        "setDefaultRWConcern": 1,
        "defaultWriteConcern": {"w": "majority"},
        "writeConcern": {"w": "majority"},
    },
    Kind.WRITES_BLOCKED: {"setUserWriteBlockMode": 1, "global": False},
}
"""The remedies that change a cluster-wide setting, which a shard must leave to a router."""
_CERTIFICATE: Final = re.compile(r"\[SSL: \w*(CERTIFICATE|UNKNOWN_CA)")
_CLOSED: Final = re.compile(r"connection (to \S+ )?closed|reset by peer|Broken pipe|EOF")


class Finding(msgspec.Struct, frozen=True, rename="camel"):
    """One problem.

    Attributes:
        kind: A `Kind`, or one that only a later release knows.
        member: The address of the server concerned, or the name of a whole set.
        command: The `mongosh` command that `remedy` refers to, if any.
        run_on: The address at which to run it.
        loses: For a destructive command, the writes that it discards.
    """

    kind: str
    member: str
    cause: str
    remedy: str
    severity: str = WARNING
    command: str = ""
    run_on: str = ""
    loses: str = ""

    @property
    def advice(self) -> str:
        return self.remedy + (f". On {self.run_on}: {self.command}" if self.command else "")

    def with_severity(self, *, stops_writes: bool) -> Finding:
        return msgspec.structs.replace(self, severity=ERROR if stops_writes else WARNING)

    def served_by(self, host: str) -> Finding:
        """Attribute the finding of a member without a port to the router of its process."""
        own = msgspec.structs.replace(self, member=host, run_on=self.command and host)
        return own.with_setting_command(host)

    def without_command(self) -> Finding:
        return msgspec.structs.replace(self, command="", run_on="", loses="")

    def with_setting_command(self, host: str) -> Finding:
        """Add the command, if the remedy is to change a setting that `host` administers."""
        if (command := _SETTING_COMMANDS.get(self.kind)) is None:
            return self
        return msgspec.structs.replace(self, command=admin_command(**command), run_on=host)


def literal(value: object) -> str:
    """Return a value as JavaScript. Its field names must be identifiers."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{name}: {literal(one)}" for name, one in value.items()) + "}"
    return f"[{', '.join(map(literal, value))}]" if isinstance(value, list) else json.dumps(value)


def admin_command(**command: object) -> str:
    return f"db.adminCommand({literal(command)})"


def documents(findings: Iterable[Finding]) -> list[Document]:
    """Return one document for each kind and member, the errors first. The first report counts."""
    unique: dict[tuple[str, str], Finding] = {}
    for finding in sorted(findings, key=lambda one: one.severity != ERROR):
        unique.setdefault((finding.kind, finding.member), finding)
    return list(map(msgspec.to_builtins, unique.values()))


def parse(reply: Document) -> list[Finding]:
    """Return the findings in another server's reply."""
    try:
        return msgspec.convert(reply.get("findings", []), list[Finding])
    except msgspec.ValidationError:
        return []


def summary(findings: Iterable[Finding]) -> Document:
    """Return the `health` section of `serverStatus`."""
    rows = documents(findings)
    errors = sum(row["severity"] == ERROR for row in rows)
    return {"errors": errors, "warnings": len(rows) - errors, "findings": rows}


def of_connection(network: Network, address: str, error: MongoError) -> Finding:
    """Explain why another server cannot be reached."""
    if problem := network.resolver.problem(split_address(address)[0]):
        remedy = "Start that host, or correct its DNS record or the name server"
        return Finding(Kind.UNRESOLVED_NAME, address, problem, remedy)
    if isinstance(error, WrongServerError):
        remedy = "Correct the DNS record, or stop that server and start the right one there"
        if error.message.endswith(NO_SHARD):
            remedy += f". If this is the right one, the shard has lost its data. {LOST_SET_REMEDY}"
        return Finding(Kind.WRONG_SERVER, address, error.message, remedy)
    if error.code == Code.INCOMPATIBLE_SERVER_VERSION:
        cause = error.message.removesuffix(f". {UPGRADE_PATH}")
        return Finding(Kind.OLD_VERSION, address, cause, UPGRADE_PATH)
    if error.code in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED):
        remedy = "Restart it with the same --keyFile and --clusterAuthMode as the other servers"
        return Finding(
            Kind.REFUSED_LOGIN, address, f"the login is refused: {error.message}", remedy
        )
    reason = error.message.removeprefix(f"{address}: ")
    remedy = "Start the server, or restore the network path to it"
    if refusal := of_refusal(address, reason):
        if refusal.kind == Kind.INVALID_CERTIFICATE:
            return refusal
        # An established connection also closes when its server exits.
        remedy = f"Start the server if it has exited. {refusal.remedy}"
    return Finding(Kind.UNREACHABLE, address, f"it does not answer: {reason}", remedy)


def of_refusal(address: str, reason: str) -> Finding | None:
    """Explain a connection error that shows a running server. Drivers keep only its text."""
    if _CERTIFICATE.search(reason):
        remedy = (
            "Replace the expired or wrong certificate, or correct --tlsCAFile. Then restart the "
            "server whose files have changed"
        )
        return Finding(Kind.INVALID_CERTIFICATE, address, f"TLS fails: {reason}", remedy)
    if _CLOSED.search(reason):
        remedy = (
            "If its log has ID 22942, close clients or raise --maxConns. Otherwise check that both "
            "sides have the same TLS settings, and valid certificates"
        )
        cause = f"it accepts connections, but closes them: {reason}"
        return Finding(Kind.REFUSED_CONNECTION, address, cause, remedy)
    return None


def session_limit(host: str) -> Finding:
    cause = "it has reached maxSessions, and refuses new sessions"
    remedy = "Close the clients that leak sessions, or restart it with a higher maxSessions"
    return Finding(Kind.SESSION_LIMIT, host, cause, remedy, ERROR)


def outside_set(host: str) -> Finding:
    cause = "it is a member of a replica set, but runs as a standalone"
    return Finding(Kind.OUTSIDE_SET, host, cause, "Restart it with --replSet")
