"""Findings: the problems that a server can name, each with its cause and its remedy.

`Node.findings` is their only source. `replSetGetStatus`, `serverStatus`, the metrics, the log,
`psdb status` and the dashboard all present that list.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_wire.identity import WrongServerError
from psdb_world.ports import Network

ERROR: Final = "error"
"""The severity of a finding that stops writes."""
WARNING: Final = "warning"
CHECK_SECONDS: Final = 15.0
"""How long `psdbHealth` waits for its test write, which a slow disk must be able to finish."""


class Finding(msgspec.Struct, frozen=True, rename="camel"):
    """One problem.

    Attributes:
        kind: A stable name, for programs and metrics.
        member: The address of the server concerned, or the name of a whole set.
        command: The `mongosh` command that `remedy` refers to, if any.
        run_on: The address at which to run it.
    """

    kind: str
    member: str
    cause: str
    remedy: str
    severity: str = WARNING
    command: str = ""
    run_on: str = ""

    @property
    def advice(self) -> str:
        return self.remedy + (f". On {self.run_on}: {self.command}" if self.command else "")

    def with_severity(self, *, stops_writes: bool) -> Finding:
        return msgspec.structs.replace(self, severity=ERROR if stops_writes else WARNING)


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


def of_set(replies: list[Document]) -> list[Finding]:
    """Combine the `psdbHealth` replies of a set's members. One without `writable` is a failure's.

    If the set is writable, its primary knows best. An empty server knows least: it would advise
    initiating a set that exists.
    """
    if any(reply.get("writable") for reply in replies):
        replies = [reply for reply in replies if reply.get("writable", True)]
    found = [finding for reply in replies for finding in parse(reply)]
    return [one for one in found if one.kind != "notInitiated"] or found


def summary(findings: Iterable[Finding]) -> Document:
    """Return the `health` section of `serverStatus`."""
    rows = documents(findings)
    errors = sum(row["severity"] == ERROR for row in rows)
    return {"errors": errors, "warnings": len(rows) - errors, "findings": rows}


def of_connection(network: Network, address: str, error: MongoError) -> Finding:
    """Explain why another server cannot be reached."""
    if problem := network.resolver.problem(split_address(address)[0]):
        remedy = "Start that host, or correct its DNS record or the name server"
        return Finding("unresolvedName", address, problem, remedy)
    if isinstance(error, WrongServerError):
        remedy = "Correct the DNS record, or stop that server and start the right one there"
        return Finding("wrongServer", address, error.message, remedy)
    if error.code in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED):
        remedy = "Restart it with the same --keyFile and --clusterAuthMode as the other servers"
        return Finding("refusedLogin", address, f"the login is refused: {error.message}", remedy)
    reason = error.message.removeprefix(f"{address}: ")
    remedy = "Start the server, or restore the network path to it"
    return Finding("unreachable", address, f"it does not answer: {reason}", remedy)
