"""`psdbHealth` on a router: the findings of every set, as the router reaches them.

The router asks the members, because a cluster's users cannot log in to its shards, and may not
reach them. For the same reasons, it relays the commands of monitoring tools and of remedies.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import split_address
from psdb_router.catalog import reachability
from psdb_router.server import Router
from psdb_server.commands import relay
from psdb_server.diagnostics import findings, index_differences, survey, verdict
from psdb_server.diagnostics.findings import CHECK_SECONDS, ERROR, Finding, Kind
from psdb_server.diagnostics.survey import HELLO_SECONDS, Answer
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.node_findings import of_server
from psdb_server.peers.shards import Shard
from psdb_wire.connectors import set_name
from psdb_wire.handshake import member_handshake
from psdb_wire.identity import Expected
from psdb_wire.pool import ConnectionPool, Priority
from psdb_world.hybrid_clock import timestamp_to_int

_DAY_SECONDS: Final = 86_400


async def health(request: Request[Router]) -> Reply:
    """Return the findings. With `check`, each set's primary also commits a no-op."""
    router = request.node
    clocks = {router.host: router.world.clock.now_ms()}
    settings: dict[Shard, Document] = {}
    of_set = partial(_of_set, router, clocks, settings, check=request.args.get("check", False))
    # The refresh waits if the config servers are down, so the known sets are asked meanwhile.
    known = router.routing.channels()
    own, results = await asyncio.gather(_refresh(router), asyncio.gather(*map(of_set, known)))
    current = router.routing.channels()
    sets = [result for one, result in zip(known, results, strict=True) if one in current]
    sets += await asyncio.gather(*(of_set(one) for one in current if one not in known))
    own += await _of_external_shards(router)
    own += of_server(router, router.host)
    own += _differing_settings(router, settings)
    usual_ms = sorted(clocks.values())[len(clocks) // 2]  # this router's may be the wrong one
    own += verdict.wrong_clocks(clocks, usual_ms, "most servers")
    found = [one.with_setting_command(router.host) for _, some in sets for one in some]
    return {
        "writable": all(ok for ok, _ in sets) and all(one.severity != ERROR for one in own),
        "findings": findings.documents(own + found),
        "host": router.host,
        "wallMillis": router.world.clock.now_ms(),
        "clusterId": str(router.routing.cluster_id or ""),
    }


async def _refresh(router: Router) -> list[Finding]:
    """Reload the list of shards, and report if it is empty."""
    with suppress(MongoError, TimeoutError):  # the config servers' findings then say why
        async with asyncio.timeout(HELLO_SECONDS):
            await router.routing.refresh_shards()
            if not await router.routing.shard_rows():
                cause, remedy = "the cluster has no shard", "Start one, and add it with sh.addShard"
                return [Finding(Kind.NO_SHARDS, router.host, cause, remedy, ERROR)]
    return []


async def _of_external_shards(router: Router) -> list[Finding]:
    """Report the external shards without a primary. No test write is made to another system."""
    routing = router.routing

    async def of_shard(name: str) -> list[Finding]:
        remedy = "Start that server. If its address or login has changed, repeat addShard"
        if name not in routing.engines:
            reason, remedy = "a restored cluster may not use it", "Confirm it by repeating addShard"
        else:
            try:
                async with asyncio.timeout(HELLO_SECONDS):
                    hello = await routing.engines[name][1].command("admin", {"isMaster": 1})
                if hello.get("ismaster"):
                    return []
                reason = "it is not a primary"
            except TimeoutError:
                reason = f"no primary has answered within {HELLO_SECONDS:g} s"
            except MongoError as error:
                reason = error.message
        cause = f"this external shard accepts no writes: {reason}"
        return [Finding(Kind.UNREACHABLE_SET, name, cause, remedy, ERROR)]

    names = sorted({*routing.engines, *routing.foreign_databases.values()})
    return [one for found in await asyncio.gather(*map(of_shard, names)) for one in found]


async def _of_set(
    router: Router,
    clocks: dict[str, int],
    settings: dict[Shard, Document],
    channel: Shard,
    *,
    check: bool,
) -> tuple[bool, list[Finding]]:
    """Return whether a set is writable, and its findings. Add its `clocks` and `settings`."""
    channel.follow()  # starts the monitors of a set that has had no request
    if not channel.pools():  # it runs in this process
        reply = await channel.command("admin", {"psdbHealth": 1, "check": check})
        return reply["writable"], [one.served_by(router.host) for one in findings.parse(reply)]
    answers = await _survey(router, channel, check=check)
    run = partial(_run, router, channel, seconds=HELLO_SECONDS)
    await index_differences.add_lists(answers, run, MongoError)
    is_writable, found, members = verdict.reach(answers, is_shard=True)
    clocks |= {one.address: one.wall_ms for one in members if one.wall_ms}
    settings[channel] = next((one.settings for one in members if one.is_primary), {})
    if members and (refused := _refused_time(router, members[0])):
        is_writable, found = False, [refused, *found]
    if channel is router.routing.config.channel and router.routing.cluster_id is None:
        remedy = f"If the cluster is new, run psdb initiate. Otherwise: {findings.LOST_SET_REMEDY}"
        found = [
            replace(f, remedy=remedy) if f.remedy == findings.LOST_SET_REMEDY else f for f in found
        ]
    is_silent = all(one.failure for one in answers)
    if not is_writable and (is_silent or all(one.severity != ERROR for one in found)):
        found.insert(0, reachability.no_primary(router.routing, channel))
    return is_writable, [_through(router, one) for one in found]


def _differing_settings(router: Router, settings: dict[Shard, Document]) -> list[Finding]:
    """Report the shards whose copy of the cluster's settings is not the config servers'."""
    routing, found = router.routing, []
    wanted = settings.get(routing.config.channel, {})
    for channel, own in settings.items():
        # During an upgrade, the servers may know different settings.
        names = [name for name, value in own.items() if wanted.get(name, value) != value]
        if names and (shard := routing.name_of(channel)):
            cause = f"its settings differ from the cluster's: {', '.join(names)}"
            remedy = "Add the shard again, which only resets its settings"
            command = findings.admin_command(addShard=routing.host_of(shard), name=shard)
            found.append(
                Finding(
                    Kind.DIFFERING_SETTINGS,
                    shard,
                    cause,
                    remedy,
                    command=command,
                    run_on=router.host,
                )
            )
    return found


def _refused_time(router: Router, member: Answer) -> Finding | None:
    """Report a cluster time for which this router fails every reply of a set."""
    if (time := member.hello.get("$clusterTime", {}).get("clusterTime")) is None:
        return None
    try:
        router.clock.check(timestamp_to_int(time))
    except MongoError:
        days = (time.time - router.world.clock.now_ms() // 1000) // _DAY_SECONDS
        cause = (
            f"its cluster time is {days} days ahead of the router's clock, so requests to it fail"
        )
        remedy = (
            "Correct the wrong clock. If a primary has written with it, restart every server with "
            f"--setParameter maxAcceptableLogicalClockDriftSecs={(days + 2) * _DAY_SECONDS}"
        )
        return Finding(Kind.CLOCK_SKEW, member.address, cause, remedy, ERROR)
    return None


def _through(router: Router, finding: Finding) -> Finding:
    """Relay a finding's command. One that cannot be relayed stays if the member needs no login."""
    relayed = relay.through(router.host, finding)
    return relayed if relayed.command or router.enforces_auth else finding


async def _survey(router: Router, channel: Shard, *, check: bool = False) -> list[Answer]:
    async def ask(address: str) -> Answer:
        run = partial(_run, router, channel, address)
        hello: Document = {}
        try:
            hello = await run({"hello": 1}, HELLO_SECONDS)
            seconds = HELLO_SECONDS + check * CHECK_SECONDS
            return Answer.of(address, hello, await run({"psdbHealth": 1, "check": check}, seconds))
        except MongoError as error:
            failure = findings.of_connection(router.world.network, address, error)
            return Answer(address, hello, failure)

    channel.follow()  # a set that has had no request has no pools yet
    return await survey.ask_all([pool.address for pool in channel.pools()], ask)


async def _run(
    router: Router, channel: Shard, address: str, command: Document, seconds: float
) -> Document:
    """Run a command on a member. A channel has no pool for a hidden member."""
    async with AsyncExitStack() as stack:
        pool = next((one for one in channel.pools() if one.address == address), None)
        if pool is None:
            routing, shard = router.routing, router.routing.name_of(channel)
            expected = Expected(routing.cluster_id, shard, set_name(routing.host_of(shard)))
            greeting = member_handshake(router.world, expected)
            pool = ConnectionPool(router.world.network, *split_address(address), greeting)
            stack.push_async_callback(pool.close)
        return await pool.command(
            "admin", command, timeout_seconds=seconds, priority=Priority.CONTROL
        )


async def _relay(router: Router, address: str, command: Document) -> Document:
    seconds = relay.seconds_for(command)
    # Tools poll every second, and need an answer most when a survey would wait for dead servers.
    for channel in router.routing.channels() if relay.only_observes(command) else ():
        if any(pool.address == address for pool in channel.pools()):
            return await _run(router, channel, address, command, seconds)
    await _refresh(router)
    channels = router.routing.channels()
    surveys = await asyncio.gather(*(_survey(router, channel) for channel in channels))
    for channel, answers in zip(channels, surveys, strict=True):
        if any(one.address == address for one in answers):
            return await _run(router, channel, address, command, seconds)
    raise relay.not_a_member(address)


COMMANDS = (bind("psdbHealth", health), relay.command(_relay))
