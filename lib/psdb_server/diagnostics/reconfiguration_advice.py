"""The commands that change a set's configuration, which only a whole `survey` can justify.

A forced configuration is the last resort, because it loses what only the absent members have. It is
advised only if no server is or knows a primary, no up-to-date member sees a majority, and no
running server has a problem whose correction could restore one. It is run on the most recent
member, so it keeps the writes of every server that has answered. Servers may return before the
operator runs it; `force_guard` covers that.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from psdb_base.identifiers.addresses import is_loopback
from psdb_base.limits import VOTERS_MAX
from psdb_server.diagnostics.findings import (
    ERROR,
    LOST_SET_REMEDY,
    REFERRAL,
    SILENT,
    Finding,
    Kind,
    literal,
)
from psdb_server.diagnostics.survey import Answer, Report

_NO_MAJORITY: Final = (Kind.NO_MAJORITY, Kind.LOST_VOTERS)
_DETACHED: Final = (Kind.REMOVED, Kind.STANDALONE_WRITES)
_NEEDS_FORCE: Final = (
    *_NO_MAJORITY,
    *_DETACHED,
    *SILENT,
    Kind.FOREIGN_DATA,
    Kind.MISPLACED_DIRECTORY,
    Kind.NOT_INITIATED,
    Kind.REPLACED_DIRECTORY,
    Kind.WRONG_ADDRESS,
    Kind.WRONG_SERVER,
)
"""The errors that may have no other remedy. Any other error must be corrected first."""
_HIDES_A_LOG: Final = (
    Kind.DAMAGE_WITHOUT_SOURCE,
    Kind.FSYNC_LOCKED,
    Kind.HEALING,
    Kind.INVALID_CERTIFICATE,
    Kind.OUTSIDE_SET,
    Kind.PARTITIONED,
    Kind.REFUSED_CONNECTION,
    Kind.REFUSED_LOGIN,
)
"""The findings about a running server whose writes a force could not take over."""


def complete(
    found: list[Finding], members: list[Answer], answers: list[Answer], *, is_shard: bool
) -> list[Finding]:
    """Return the findings with their commands. `members` has the best informed server first."""
    if not members or members[0].report is None:
        return found
    found = [replace(one, remedy=one.remedy.removesuffix(REFERRAL)) for one in found]
    if members[0].is_primary:
        return [_on_primary(one, members) for one in found]
    if all(one.report and not one.named for one in answers):
        return _lost(found, members) if is_shard else _initiation(found, members)
    if any(one.is_primary or "primary" in one.hello for one in members):
        return found
    if _is_outside(members, answers):
        remedy = (
            "This machine does not reach the members at their configured addresses, so the others "
            "may be running. Run psdb status in the members' network"
        )
        return [replace(f, remedy=remedy) if f.kind in _NO_MAJORITY else f for f in found]
    return _with_force(found, members)


def _is_outside(members: list[Answer], answers: list[Answer]) -> bool:
    """Return whether a member is missing from a survey that misses running members too."""
    silent = {one.address for one in answers if not one.hello}
    unseen = {m.host for m in members if m.host in silent and not m.reports(Kind.WRONG_ADDRESS)}
    return bool(unseen and silent.intersection(members[0].named) - {one.host for one in members})


def _lost(found: list[Finding], members: list[Answer]) -> list[Finding]:
    """Explain a set of a cluster in which no member has a configuration."""
    if any(_report(one).has_data for one in members):
        return found
    cause = "it belongs to the cluster, but all its members are empty"
    lost = Finding(Kind.NOT_INITIATED, members[0].set_name, cause, LOST_SET_REMEDY, ERROR)
    return [lost, *(one for one in found if one.kind != Kind.NOT_INITIATED)]


def _report(answer: Answer) -> Report:
    assert answer.report is not None
    return answer.report


def _reconfig(edits: list[str], options: str = "") -> str:
    if not edits:
        return f"rs.reconfig(rs.conf(){options})"
    return "; ".join(["cfg = rs.conf()", *edits, f"rs.reconfig(cfg{options})"])


def _edit(host: str, /, **fields: object) -> str:
    """Return a statement that changes a member. It fails if the member has been removed since."""
    return f"Object.assign(cfg.members.find(m => m.host == {literal(host)}), {literal(fields)})"


def _address_for(config: Report, answer: Answer) -> str:
    """Return a server's address for a configuration, which cannot mix loopback with others."""
    if answer.report and is_loopback(answer.address) != is_loopback(config.members[0].host):
        return answer.report.listens_at
    return answer.address


def _moves(config: Report, members: list[Answer]) -> dict[str, str]:
    """Return the present address of each member that has left its configured one."""
    hosts, moves = [row.host for row in config.members], {}
    running = {one.address for one in members}
    for one in members:
        # A server that refuses the login, as an arbiter does, still states its configured address.
        old = one.hello.get("me", one.host)
        has_left = one.reports(Kind.WRONG_ADDRESS) or one.failure is not None
        if has_left and old in hosts and old not in running:
            if (new := _address_for(config, one)) not in hosts:
                moves[old] = new
    return moves


def _initiation(found: list[Finding], members: list[Answer]) -> list[Finding]:
    with_data = [one for one in members if _report(one).has_data]
    if len(with_data) > 1:
        return found
    first = (with_data or members)[0]
    rows = [{"_id": number, "host": one.address} for number, one in enumerate(members)]
    config = literal({"_id": first.set_name, "members": rows}) if len(rows) > 1 else ""
    cause = "no listed server has a replica set configuration"
    remedy = (
        "If the set exists elsewhere, start its members and list them too. Otherwise initiate it"
    )
    command = f"rs.initiate({config})"
    new = Finding(Kind.NOT_INITIATED, first.address, cause, remedy, ERROR, command, first.address)
    return [new, *(one for one in found if one.kind != Kind.NOT_INITIATED)]


def _on_primary(finding: Finding, members: list[Answer]) -> Finding:
    primary, config = members[0], _report(members[0])
    if finding.kind == Kind.WRONG_ADDRESS and (new := _moves(config, members).get(finding.member)):
        command = _reconfig([_edit(finding.member, host=new)])
        return replace(finding, command=command, run_on=primary.address)
    subject = next((one for one in members if one.report and one.host == finding.member), None)
    if finding.kind != Kind.REMOVED or subject is None:
        return finding
    report, address, fork = _report(subject), _address_for(config, subject), config.fork
    if address in primary.named:
        return replace(finding, remedy="Wait for the primary to admit it")
    is_contained = (
        fork is not None and report.lineage == fork[0] and report.log_position <= fork[1:]
    )
    if report.lineage != config.lineage and not is_contained:
        remedy = (
            "It may have writes that a forced configuration has excluded. Start it as a standalone "
            "to save them. Adding it to the set moves its files to rollback/"
        )
        return replace(finding, remedy=remedy)
    if report.is_witness or report.is_delayed:  # only the operator knows the intended settings
        return finding
    return replace(finding, command=f"rs.add({literal(address)})", run_on=primary.address)


def _with_force(found: list[Finding], members: list[Answer]) -> list[Finding]:
    lineage = _report(members[0]).lineage
    current = [one for one in members if one.report and one.report.lineage == lineage]
    sources = [one for one in current if _report(one).members and not _report(one).is_witness]
    if not sources or not all(one.reports(*_NO_MAJORITY, *_DETACHED) for one in current):
        return found
    if obstacle := next(filter(_precedes_force, found), None):
        remedy = f"First correct the problem of {obstacle.member}, which is running"
        return [replace(f, remedy=remedy) if f.kind in _NO_MAJORITY else f for f in found]
    config = _report(sources[0])
    moves = _moves(config, members)
    present = {one.address: one for one in members}
    present |= {_address_for(config, one): one for one in members}
    placed = {
        row.host: answer
        for row in config.members
        if (answer := present.get(moves.get(row.host, row.host)) or _claiming(row.host, members))
    }
    source = next((one for one in sources if one in placed.values()), None)
    if source is None or source.recency < sources[0].recency:
        return found
    is_known = any(one.reports(*_NO_MAJORITY) and not one.reports(*_DETACHED) for one in current)
    if not is_known and len(placed) < len(config.members):
        return found  # the set has gone on without these servers, at the addresses that are silent
    edits = _electable(config, placed, source)
    edits += [_edit(old, host=new) for old, new in moves.items()]
    ids = {one.report.member_id for one in members if one.report}
    unreported = {one.hello.get("me") for one in members if not one.report}
    absent = [r.host for r in config.members if r.member_id not in ids and r.host not in unreported]
    if omitted := _omitted(config, absent, found):
        edits.append(f"cfg.members = cfg.members.filter(m => !{literal(omitted)}.includes(m.host))")
    if absent:
        loses = f"every write that only the data directories of {', '.join(absent)} have"
        remedy = (
            f"Bring back {', '.join(absent)} with their data directories, or pass their new "
            "addresses to psdb status. Only if they are lost for good, force the configuration"
        )
    else:
        loses, remedy = "no write of the set", "All members have answered. Force the configuration"
    old = next(one for kinds in (_NO_MAJORITY, _DETACHED) for one in found if one.kind in kinds)
    command = _reconfig(edits, ", {force: true}")
    new = replace(old, remedy=remedy, command=command, run_on=source.address, loses=loses)
    return [new, *(one for one in found if one is not old)]


def _omitted(config: Report, absent: list[str], found: list[Finding]) -> list[str]:
    """Return the absent members with which a forced configuration would be refused."""
    taken = [one.member for one in found if one.kind in (Kind.FOREIGN_DATA, Kind.WRONG_SERVER)]
    omitted = [host for host in absent if host in taken]
    voters = [row.host for row in config.members if row.votes and row.host not in omitted]
    if len(voters) == VOTERS_MAX < len(config.members):  # a survivor may need a vote
        omitted += [host for host in voters if host in absent][-1:]
    return omitted


def _claiming(host: str, members: list[Answer]) -> Answer | None:
    """Return the member at a configured address that only the servers themselves can reach."""
    return next((m for m in members if m.host == host and not m.reports(Kind.WRONG_ADDRESS)), None)


def _precedes_force(finding: Finding) -> bool:
    is_error = finding.severity == ERROR
    return finding.kind in _HIDES_A_LOG or (is_error and finding.kind not in _NEEDS_FORCE)


def _electable(config: Report, placed: dict[str, Answer], source: Answer) -> list[str]:
    """Return the edit, if one is needed, that lets a member with the data become primary."""

    def has_data(answer: Answer | None) -> bool:
        if answer is None or (report := answer.report) is None or report.is_witness:
            return False
        is_apart = report.has_standalone_writes or _report(source).has_standalone_writes
        return answer is source or (report.lineage == config.lineage and not is_apart)

    rows = [row for row in config.members if has_data(placed.get(row.host))]
    if any(row.priority for row in rows):
        return []
    row = min(rows, key=lambda row: row.is_delayed)
    return [_edit(row.host, priority=1, votes=1, hidden=False, secondaryDelaySecs=0)]
