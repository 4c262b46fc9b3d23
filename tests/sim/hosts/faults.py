"""The faults of hosts. Each takes the scenario, and the cluster and the set that it affects.

Faults of names, links and clocks last until the next recovery, and overlap with the later ones. A
data directory is lost or set back only while the other members have all of its entries and votes,
because the guarantees tolerate no more than that.
"""

from __future__ import annotations

import asyncio
import contextlib

from psdb_base.errors import MongoError
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from sim.hosts.deployment import admin
from sim.replicas import set_of
from sim.workloads.workload import expect


def name_of(cluster, node):
    return cluster.host(node).partition(":")[0]


async def restart(*nodes):
    for node in nodes:
        node.cut_power()
    await asyncio.gather(*(node.start() for node in nodes))


@contextlib.asynccontextmanager
async def as_standalone(node):
    """Run a member without `--replSet`, and then with it again."""
    make, node.make = node.make, lambda world: Member(world, MEMBER_COMMANDS, {}, "/data")
    await restart(node)
    yield
    await node.stop()
    node.make = make
    await node.start()


async def build_index_alone(node):
    """Build a unique index on one member as a standalone, after which it cannot rejoin its set."""
    async with as_standalone(node):
        index = {"key": {"alone": 1}, "name": "alone", "unique": True}
        await admin(node, {"createIndexes": "alone", "indexes": [index]}, "admin")


async def recover_fully(trial):
    """Recover, and outwait earlier lookups, during which a member cannot find itself."""
    await trial.recover()
    if (seconds := trial.fabric.names.busy_until - trial.loop.time()) > 0.01:
        await asyncio.sleep(seconds + 1)


def rotate_names(cluster, nodes):
    """Give each machine the name of the one before it."""
    names = [name_of(cluster, node) for node in nodes]
    for name, node in zip(names, [*nodes[1:], nodes[0]], strict=True):
        cluster.fabric.names.records[name] = node.name


def _askers(trial, cluster):
    """Choose the machines that get a stale answer."""
    some = trial.rng.sample(cluster.nodes, trial.rng.randint(1, len(cluster.nodes)))
    return trial.rng.choice([[""], [node.name for node in some]])


# -- names and addresses ---------------------------------------------------------------------------


async def reuse_address(trial, cluster, group):
    """Kill a member, and let its name lead to another server."""
    dead = trial.rng.choice(group.nodes)
    others = [node for node in trial.nodes if node is not dead]
    primaries = [one.primary for _, one in trial.groups if one is not group and one.primary]
    other = trial.rng.choice(primaries if primaries and trial.rng.random() < 0.7 else others)
    dead.cut_power()
    for asker in _askers(trial, cluster):
        trial.fabric.names.stale[asker, name_of(cluster, dead)] = other.name
    await asyncio.sleep(5)  # for two rounds of heartbeats


async def exchange_ips(trial, cluster, group):
    """Restart two servers with each other's IP addresses, while DNS has the old ones."""
    one = trial.rng.choice(group.nodes)
    near = [(cluster, node) for node in group.nodes if node is not one]
    far = [(c, node) for c, g in trial.groups for node in g.nodes if node is not one]
    its_cluster, other = trial.rng.choice(trial.rng.choice([near or far, far]))
    for asker in _askers(trial, cluster):
        trial.fabric.names.stale[asker, name_of(cluster, one)] = other.name
        trial.fabric.names.stale[asker, name_of(its_cluster, other)] = one.name
    await restart(one, other)


async def exchange_addresses(trial, cluster, group):
    """Restart some members, or all, under each other's names for good."""
    if len(group.nodes) > 1 and await trial.is_whole(cluster, group):
        moved = trial.rng.sample(group.nodes, trial.rng.randint(2, len(group.nodes)))
        rotate_names(cluster, moved)
        await restart(*trial.rng.choice([moved, group.nodes]))


async def unanswered_name(trial, cluster, group):
    node = trial.rng.choice(group.nodes)
    trial.fabric.names.unanswered.add(name_of(cluster, node))
    if trial.rng.random() < 0.7:
        node.cut_power()


async def slow_lookups(trial, _cluster, group):
    trial.fabric.names.seconds = trial.rng.choice([0.5, 5.0, 12.0])
    await restart(*trial.rng.sample(group.nodes, trial.rng.randint(0, len(group.nodes))))


# -- slowness, clocks and crashes ------------------------------------------------------------------


async def slow_disks(trial, cluster, group):
    """Slow down the disks of a healthy set, which must keep its primary."""
    await trial.recover()
    primary = group.primary
    term, seconds = primary.member.engine.writer.term, trial.rng.choice([0.5, 2.0, 4.0])
    for node in trial.rng.choice([[primary], group.nodes]):
        node.machine.disk.sync_seconds = seconds
    with contextlib.suppress(MongoError):
        for _ in range(2):  # each starts a segment
            await admin(primary, {"appendOplogNote": 1, "data": {"pad": "x" * 5000}})
    is_kept = group.primary is primary and primary.member.engine.writer.term == term
    expect(is_kept, f"syncs of {seconds} s have deposed {primary.name}")
    for node in group.nodes:
        node.machine.disk.sync_seconds = 0.0


async def slow_link(trial, _cluster, group):
    trial.fabric.bytes_per_second[trial.rng.choice(group.nodes).name] = trial.rng.choice([1e4, 1e5])


async def reset_connections(trial, _cluster, _group):
    trial.fabric.drop(trial.rng.choice([3, 30]))


async def clock_jump(trial, _cluster, _group):
    await trial.set_clock()


async def crash(trial, _cluster, group):
    await restart(group.primary or trial.rng.choice(group.nodes))


# -- data directories ------------------------------------------------------------------------------


def _secondaries(group):
    """Return the members whose directories may be replaced. That would end a delay."""
    spared = [group.primary, *group.having("secondaryDelaySecs")]
    return [node for node in group.nodes if node not in spared]


async def _retire(trial, group, node):
    """Stop a member, and return whether all the others have got every entry that it had."""
    end, others = node.member.engine.journal.end, [one for one in group.nodes if one is not node]
    node.cut_power()

    def has_all(one):
        durable = one.member.engine.journal.durable
        return durable.term == end.term and durable.index >= end.index

    return await trial.within(5, lambda: all(map(has_all, others)))


async def set_back(trial, cluster, group):
    """Restart a secondary on an earlier copy of its own directory."""
    if not await trial.is_whole(cluster, group) or group.nodes == [group.primary]:
        return
    node = trial.rng.choice([one for one in group.nodes if one is not group.primary])
    member = node.member.engine.member
    copy, promises = node.machine.disk.copy(), (member.id, member.term, member.vote)
    await asyncio.sleep(trial.rng.choice([1, 5]))
    member = node.member.engine.member
    if await _retire(trial, group, node) and promises == (member.id, member.term, member.vote):
        node.machine.disk = copy
    await node.start()


async def replace_directory(trial, cluster, group):
    """Restart a secondary empty, or on a copy of another member's directory."""
    await trial.recover()
    if not (candidates := _secondaries(group)):
        return
    node = trial.rng.choice(candidates)
    source = trial.rng.choice([None, trial.rng.choice(group.nodes)])
    if len(set_of(node).config.voters) == 2:
        trial.may_need_operator.append(group)
    if await _retire(trial, group, node):
        node.wipe(source)
    await asyncio.sleep(trial.rng.choice([0, 3]))
    await node.start()
    await trial.recover()


async def lose_voters(trial, cluster, group):
    """Restart all secondaries empty, or on copies of the primary's directory."""
    await trial.recover()
    primary, lost = group.primary, _secondaries(group)
    # Until an exchange of addresses is logged, nothing tells a copy from its original.
    await trial.within(40, lambda: all(set_of(n).config == set_of(n).logged_config for n in lost))
    for node in lost:
        node.cut_power()
    await asyncio.sleep(2)
    source = trial.rng.choice([None, primary])
    for node in lost:
        node.wipe(source)
    trial.may_need_operator.append(group)
    await restart(*lost, *trial.rng.choice([[], [primary]]))
    await trial.recover()


# -- reconfigurations ------------------------------------------------------------------------------


async def force(trial, _cluster, group):
    """Force the configuration that a healthy set already has."""
    if group.fields is not None:
        await recover_fully(trial)
        node = trial.rng.choice(group.nodes)
        await admin(node, {"replSetReconfig": set_of(node).config.document(), "force": True})
        await trial.recover()


async def rename(trial, cluster, group):
    """Change the `host` of a stopped secondary."""
    await trial.recover()
    if group.fields is None or len(set_of(primary := group.primary).config.voters) < 3:
        return
    node = trial.rng.choice([one for one in group.nodes if one is not primary])
    config, old = set_of(primary).config.document(), cluster.host(node)
    node.cut_power()
    name = name_of(cluster, node)
    trial.fabric.names.records |= {name: None, f"new-{name}": node.name}
    next(row for row in config["members"] if row["host"] == old)["host"] = cluster.host(node)
    await admin(primary, {"replSetReconfig": config | {"version": config["version"] + 1}})
    await node.start()
    await trial.recover()


FAULTS = (
    clock_jump, crash, exchange_addresses, exchange_ips, force, lose_voters, rename,
    replace_directory, reset_connections, reuse_address, set_back, slow_disks, slow_link,
    slow_lookups, unanswered_name,
)  # fmt: skip
