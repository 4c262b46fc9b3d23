"""The survey of a replica set: the answers of all its servers, from which advice is derived.

One member's view can be stale or partial. It may have left the set, have the wrong key, or be a new
set under the old name. `psdb status` and routers therefore ask every seed, and every server that an
answer names. Each request starts as soon as its address is known, so the timeouts overlap.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import msgspec

from psdb_base.documents.values import Document
from psdb_server.diagnostics.findings import Finding, parse

HELLO_SECONDS: Final = 2.0
"""A server that takes longer to answer `hello` counts as unreachable."""


class Row(msgspec.Struct, frozen=True, rename="camel"):
    """An entry of a configuration."""

    host: str
    member_id: str
    priority: float
    is_delayed: bool
    votes: int = 1


class IndexState(msgspec.Struct, frozen=True):
    """The digest of a member's indexes, and the range of log indexes for which it holds."""

    digest: str
    since: int
    until: int


class Report(msgspec.Struct, frozen=True, rename="camel"):
    """A member's place in the history of its set. `ReplicaSetState` defines most of the fields.

    Attributes:
        listens_at: Its address according to its command line.
        fork: The lineage, term and index from which its incarnation was forced.
        invited_by: A member whose configuration lists this server, which has none itself.
        indexes: None unless it has the set's data.
    """

    set_name: str
    set_id: str
    member_id: str
    life: str
    listens_at: str
    lineage: int
    log_position: tuple[int, int]
    fork: tuple[int, int, int] | None
    has_data: bool
    has_standalone_writes: bool
    is_witness: bool
    is_delayed: bool
    invited_by: str
    members: list[Row]
    indexes: IndexState | None = None


class Answer(msgspec.Struct):
    """What the server at an address has answered.

    Attributes:
        hello: Empty if the server is silent.
        failure: Why it has not answered `psdbHealth`.
        host: The address by which its findings refer to it.
        report: None unless it is a member of a replica set.
        wall_ms: The time on its clock, if known.
        settings: Its copy of the cluster's settings, by name. Only another server receives it.
        indexes: A digest of each index, by a name for people, if the members' indexes differ.
    """

    address: str
    hello: Document = {}
    failure: Finding | None = None
    is_writable: bool = False
    findings: list[Finding] = []
    host: str = ""
    report: Report | None = None
    wall_ms: int | None = None
    cluster_id: str = ""
    settings: Document = {}
    indexes: dict[str, str] | None = None

    @classmethod
    def of(cls, address: str, hello: Document, health: Document) -> Answer:
        """Parse a reply to `psdbHealth`, which is empty if the server lacks that command."""
        return cls(
            address,
            hello,
            is_writable=bool(health.get("writable", hello.get("isWritablePrimary"))),
            findings=parse(health),
            host=health.get("host") or hello.get("me") or address,
            report=msgspec.convert(health.get("member"), Report | None),
            wall_ms=health.get("wallMillis"),
            cluster_id=health.get("clusterId", ""),
            settings=health.get("settings", {}),
        )

    @property
    def is_primary(self) -> bool:
        return bool(self.hello.get("isWritablePrimary"))

    @property
    def set_name(self) -> str:
        return self.report.set_name if self.report else str(self.hello.get("setName", ""))

    @property
    def named(self) -> list[str]:
        """The addresses of the members that this server knows of."""
        if (report := self.report) is None:
            lists = (self.hello.get(name, ()) for name in ("hosts", "passives", "arbiters"))
            return [host for hosts in lists for host in hosts]
        return [row.host for row in report.members] or list(filter(None, [report.invited_by]))

    @property
    def recency(self) -> tuple[int, ...]:
        """A key that orders members by how much of the set's history they have."""
        if (report := self.report) is None:
            return ()
        return report.lineage, *report.log_position, not report.has_standalone_writes

    def is_outside(self, set_name: str) -> bool:
        """Return whether the server is known not to belong to a set."""
        is_unknown = not self.hello or (self.hello.get("isreplicaset") and not self.set_name)
        return bool(set_name) and not is_unknown and self.set_name != set_name

    def reports(self, *kinds: str) -> bool:
        """Return whether the server has one of these findings about itself or its whole set."""
        subjects = self.host, self.set_name
        return any(one.kind in kinds and one.member in subjects for one in self.findings)


async def ask_all(
    seeds: Iterable[str], ask: Callable[[str], Awaitable[Answer]], set_name: str = ""
) -> list[Answer]:
    """Return the answers of the seeds, in order, and then those of the members that they name."""
    answers: dict[str, Answer] = {}

    async def visit_all(addresses: Iterable[str], expected: str) -> None:
        new = {address: Answer(address) for address in addresses if address not in answers}
        answers.update(new)
        await asyncio.gather(*(visit(address, expected) for address in new))

    async def visit(address: str, expected: str) -> None:
        answer = answers[address] = await ask(address)
        if not answer.is_outside(expected):
            await visit_all(answer.named, answer.set_name)

    await visit_all(seeds, set_name)
    return list(answers.values())
