"""The verdict on a deployment: the answers of a `survey`, reconciled into one list of findings.

Servers disagree for ordinary reasons, so their answers are ranked. A primary knows best; the others
then add only what they know about themselves, and the members that they refuse as too old. Without
a primary, the member with the most recent log describes the set. Servers that belong to different
deployments under one name cannot be ranked. That conflict is an error, and suppresses all commands.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from psdb_server.diagnostics import index_differences, reconfiguration_advice
from psdb_server.diagnostics.findings import ERROR, SILENT, Finding, Kind
from psdb_server.diagnostics.survey import Answer

_SKEW_MINUTES: Final = 60


class Verdict(NamedTuple):
    """`members` are the servers that belong to the deployment, the best informed first."""

    is_writable: bool
    findings: list[Finding]
    members: list[Answer]


def reach(
    answers: list[Answer], now_ms: int = 0, set_name: str = "", *, is_shard: bool = False
) -> Verdict:
    """Judge a replica set, a standalone, or the routers of a cluster.

    Args:
        now_ms: The time with which the servers' clocks are compared, if any.
        is_shard: The set is registered in a cluster, so it must not be initiated again.
    """
    name = set_name or next((one.set_name for one in answers if one.set_name), "")
    answers = [_stranger(one, name) if one.is_outside(name) else one for one in answers]
    members = ranked(answers)
    conflict = _conflict(members, name)
    if conflict is not None:
        largest = max(members, key=lambda one: len(one.named))
        members = [one for one in members if _origin(one) == _origin(largest)]
    is_writable = any(one.is_writable for one in members)
    found = _reported(members, name)
    found = _with_failures(found, answers, is_writable=is_writable)
    skewed = {one.member for one in found if one.kind == Kind.CLOCK_SKEW}
    clocks = {one.address: one.wall_ms or 0 for one in members if now_ms and one.host not in skewed}
    found += wrong_clocks(clocks, now_ms, "the machine that asks it")
    if conflict is not None:
        return Verdict(False, [conflict, *(one.without_command() for one in found)], members)
    found = reconfiguration_advice.complete(found, members, answers, is_shard=is_shard)
    found += index_differences.findings(members)
    # A server's name for itself may not resolve here, or may be an address that it has left.
    reached = {one.host: one.address for one in members} | {m.address: m.address for m in members}
    found = [replace(f, run_on=reached.get(f.run_on, f.run_on)) if f.command else f for f in found]
    return Verdict(is_writable, found, members)


def ranked(answers: list[Answer]) -> list[Answer]:
    """Return one answer for each running server, the best informed first."""
    servers: dict[str, Answer] = {}
    for one in answers:
        key = one.report.life if one.report else one.address
        if one.hello and (key not in servers or one.address == one.host):
            servers[key] = one
    return sorted(
        servers.values(),
        key=lambda one: (one.is_writable, one.failure is None, one.is_primary, one.recency),
        reverse=True,
    )


def _stranger(answer: Answer, name: str) -> Answer:
    cause = f"it is not a member of the replica set {name}"
    remedy = "Correct the address, or stop that server and start the right one there"
    wrong = Finding(Kind.WRONG_SERVER, answer.address, cause, remedy)
    found = next((one for one in answer.findings if one.kind == Kind.OUTSIDE_SET), wrong)
    return Answer(answer.address, failure=replace(found, member=answer.address))


def _origin(answer: Answer) -> str:
    return answer.report.set_id if answer.report else answer.cluster_id


def _conflict(members: list[Answer], name: str) -> Finding | None:
    sides: dict[object, list[str]] = {}
    for one in filter(_origin, members):
        sides.setdefault(_origin(one), []).append(one.address)
    cause = f"different {'replica sets of this name' if name else 'clusters'} answer at"
    if len(sides) < 2:
        # During a failover, two members of one configuration can both claim to be primary.
        primaries = [one for one in members if name and one.is_primary]
        lineages = all(one.report for one in primaries)
        sides = {
            one.recency[0] if lineages else str(one.hello.get("hosts")): [one.address]
            for one in primaries
        }
        cause = "primaries with different histories answer at"
    if len(sides) < 2:
        return None
    cause += " " + " and at ".join(", ".join(side) for side in sides.values())
    remedy = (
        "Clients may write to either. Correct their addresses, or stop the servers that do not "
        "belong. Save their data before you restart them on empty directories, and do not "
        "initiate them again"
    )
    return Finding(Kind.CONFLICTING_SETS, name or members[0].address, cause, remedy, ERROR)


def _reported(members: list[Answer], name: str) -> list[Finding]:
    """Return the findings of the servers, without those that a better informed one overrules."""
    has_primary = bool(name) and any(one.is_primary and not one.failure for one in members)
    listed = {host for one in members for host in one.named}
    found: list[Finding] = []
    for answer in members:
        is_explained = any(one.member == name for one in found)
        for one in answer.findings:
            if one.kind == Kind.NOT_INITIATED and answer.address in listed:
                continue
            if has_primary and answer is not members[0]:
                if one.member == answer.host or one.kind == Kind.OLD_VERSION:
                    found.append(one.with_severity(stops_writes=False))
            elif one.member != name or not is_explained:
                is_running = any(other.address == one.member for other in members)
                is_cut = is_running and one.kind in (*SILENT, Kind.WRONG_SERVER)
                found.append(_cut(one, answer) if is_cut else one)
    return found


def _cut(finding: Finding, observer: Answer) -> Finding:
    cause = f"it is running, but {observer.address} reports: {finding.cause}"
    remedy = "Unless it has just started, check the firewall, DNS and --bind_ip between the two"
    return replace(finding, kind=Kind.PARTITIONED, cause=cause, remedy=remedy)


def _with_failures(
    found: list[Finding], answers: list[Answer], *, is_writable: bool
) -> list[Finding]:
    """Add the servers that have not answered the survey."""
    primaries = {one.hello.get("primary") for one in answers}
    is_blind = all(one.failure for one in answers)
    for answer in answers:
        if (failure := answer.failure) is None:
            continue
        is_needed = is_blind or answer.is_primary or answer.address in primaries
        known = [one for one in found if one.member == answer.address]
        if failure.kind == Kind.REFUSED_LOGIN and answer.hello and not is_needed:
            continue  # an arbiter or an empty member has no users
        if failure.kind in SILENT and known:
            continue  # the other members know the cause better
        vague = [one for one in known if one.kind in (*SILENT, failure.kind)]
        is_needed |= any(one.severity == ERROR for one in vague)
        found = [one for one in found if one not in vague]
        found.append(failure.with_severity(stops_writes=is_needed and not is_writable))
    moved = {one.member for one in found if one.kind == Kind.WRONG_ADDRESS}
    return [one for one in found if one.kind not in SILENT or one.member not in moved]


def wrong_clocks(clocks: dict[str, int], now_ms: int, whose: str) -> Iterator[Finding]:
    """Report the servers whose wall clocks, given by address, differ from another's."""
    for address, wall_ms in clocks.items():
        if wall_ms and (minutes := abs(wall_ms - now_ms) // 60_000) >= _SKEW_MINUTES:
            cause = f"its clock differs by {minutes} minutes from that of {whose}"
            remedy = "Correct the wrong clock. Servers refuse times that are a year ahead of theirs"
            yield Finding(Kind.CLOCK_SKEW, address, cause, remedy)
