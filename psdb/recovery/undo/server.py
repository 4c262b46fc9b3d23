"""The client of an undo, connected to the server of the data directory and to no other.

A copy of a directory has the same collections, documents and member ids, so its content cannot
identify its server. The process that holds its lock can. It writes its addresses and its
`processId` beside the lock, and `hello` reports to any client which process an address leads to.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Final

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure

from psdb.client.target import Target
from psdb.client.topology import is_router
from psdb.directory import cluster_file, data_directory, server_file
from psdb.directory.data_directory import DirectoryError
from psdb.embedded import lease
from psdb.embedded.serving import served
from psdb.recovery.journals import Source
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_store.files.inventory import take_inventory

_PROBE_MS: Final = 3000
_SELECTION_MS: Final = 30_000
"""Long enough for an election."""
_WHOLE_CLUSTER: Final = (
    "Give a router's --uri, and a --dbpath with a running member of the config servers and of each "
    "shard"
)


@contextmanager
def own_server(given: Target, dbpaths: list[str], sources: Sequence[Source]) -> Iterator[Target]:
    """Yield the server of some directories. `given` has the login, and perhaps an address."""
    directory, running = dbpaths[0], [one for one in sources if one.is_running]
    is_served = lease.is_served(Path(directory))
    if running and not is_served:
        yield _checked(given, dbpaths, running)
        return
    if dbpaths[1:]:
        raise DirectoryError(f"no server is running on {directory}", "start the deployment")
    if not (is_served and given.hosts) and (given.hosts or given.login):
        raise DirectoryError(
            f"no server is running on {directory}",
            "start it, or omit the address, the login and TLS to open the directory itself",
        )
    hello = _hello_at(given) if given.hosts else None  # the URI of a client of `psdb.open`
    # The owner of the files needs no login, as in `psdb import --dbpath`.
    with served(Target(directory=directory), "psdb undo", writes=True) as target:
        if hello and _process(hello) != _process(_hello_at(target)):
            raise _foreign(dbpaths)
        yield target


def _checked(given: Target, dbpaths: list[str], sources: list[Source]) -> Target:
    known = list(filter(None, (server_file.read(Path(one.path)) for one in sources)))
    processes = {one.process_id for one in known}
    own: dict[str, Document] = {}
    if not (given.hosts and processes):
        own = _own_servers(given, dbpaths, sources, known)
        processes.update(map(_process, own.values()))
    target = given if given.hosts else given.at(_uri_of(own, dbpaths[0]))
    with client_of(target) as client:
        hello = client.admin.command("hello")
        if is_router(hello) and _process(hello) not in processes:
            processes.update(map(_process, _at_listed_ports(target, dbpaths, processes).values()))
        if not _is_own(target, client, hello, processes, sources):
            raise _foreign(dbpaths)
        if is_router(hello):
            _check_all_shards(client, sources)
        elif any(map(_is_in_cluster, sources)):
            raise DirectoryError(
                f"{sources[0].path} belongs to a sharded cluster. {_WHOLE_CLUSTER}"
            )
    return target


def _is_own(
    target: Target,
    client: MongoClient[Document],
    hello: Document,
    processes: set[str],
    sources: list[Source],
) -> bool:
    """Return whether a server is one of some processes, or of their replica set or cluster."""
    if not processes:  # the server could not write its file, or is of version 0.10.0
        holders = {server_file.lock_holder(Path(one.path)) for one in sources}
        return client.admin.command("serverStatus")["pid"] in holders
    if _process(hello) in processes:
        return True
    peers = [host for role in ("hosts", "passives", "arbiters") for host in hello.get(role, ())]
    if is_router(hello):
        peers = list(client.admin.command("getShardMap")["hosts"])
    return any(_process(reply) in processes for _, reply in hellos(target, peers))


def _check_all_shards(client: MongoClient[Document], sources: list[Source]) -> None:
    """Refuse to undo a part of a command. External shards have no journal."""
    sets = {one.set_name or one.path for one in sources if not one.is_config_server}
    try:
        shards = [
            row for row in client.admin.command("listShards")["shards"] if "engine" not in row
        ]
    except OperationFailure as error:
        if error.code != Code.UNAUTHORIZED:
            raise
        shards = []  # the directory of `psdb up` needs no more than the privileges to write
    if len(sets) < len(shards) or not any(one.is_config_server for one in sources):
        raise DirectoryError(f"these directories are only a part of the cluster. {_WHOLE_CLUSTER}")


def _listed(dbpaths: Sequence[str]) -> list[cluster_file.Process]:
    return [one for path in dbpaths for one in cluster_file.read(Path(path)).values()]


def _at_listed_ports(
    login: Target, dbpaths: Sequence[str], processes: set[str]
) -> dict[str, Document]:
    """Return the `hello` of the processes of `psdb up`, unless none is one of those known.

    Outside the cluster's container, its ports may be those of another cluster.
    """
    replies = dict(hellos(login, (one.address for one in _listed(dbpaths))))
    return {} if processes and processes.isdisjoint(map(_process, replies.values())) else replies


def _own_servers(
    login: Target,
    dbpaths: Sequence[str],
    sources: list[Source],
    known: list[server_file.RunningServer],
) -> dict[str, Document]:
    """Return the `hello` of servers on some directories, and of the routers of `psdb up`."""
    processes = {one.process_id for one in known}
    if _listed(dbpaths):
        return _at_listed_ports(login, dbpaths, processes)
    members = [
        row["host"]
        for one in sources
        if not one.shares_clock
        for row in (one.membership or {}).get("members", ())
    ]
    if not known:
        return dict(hellos(login, members))
    # From another container, only the address in the configuration leads to the server.
    replies = hellos(login, [*(address for one in known for address in one.addresses), *members])
    return dict(islice((row for row in replies if _process(row[1]) in processes), 1))


def _uri_of(own: dict[str, Document], directory: str) -> str:
    if routers := [address for address, hello in own.items() if is_router(hello)]:
        return f"mongodb://{','.join(routers)}/"
    for address, hello in own.items():
        return f"mongodb://{','.join(hello.get('hosts', [address]))}/" + (
            f"?replicaSet={hello['setName']}" if "setName" in hello else ""
        )
    raise DirectoryError(
        f"a server is running on {directory}, but does not answer at a known address; give --uri, "
        "and the TLS options if it needs them"
    )


def _is_in_cluster(source: Source) -> bool:
    # The source's own disk would also list the segments that were trimmed meanwhile.
    inventory = asyncio.run(take_inventory(data_directory.DISK, source.path))
    return data_directory.is_in_cluster(inventory)


def client_of(target: Target) -> MongoClient[Document]:
    return target.client(_SELECTION_MS, readPreference="primary")


def _hello_at(target: Target) -> Document:
    with client_of(target) as client:
        return client.admin.command("hello")


def hellos(login: Target, addresses: Iterable[str]) -> Iterator[tuple[str, Document]]:
    """Yield the replies of the servers that answer, as they arrive. None is given the login."""
    pool = ThreadPoolExecutor()
    probes = {pool.submit(_probe, login, one): one for one in dict.fromkeys(addresses)}
    pool.shutdown(wait=False)
    for probe in as_completed(probes):
        with suppress(ConnectionFailure):
            yield probes[probe], probe.result()


def _probe(login: Target, address: str) -> Document:
    # A certificate need not name the address on which its server listens.
    is_strict = login.tls.get("tls") and "tlsInsecure" not in login.tls
    lenient = {"tlsAllowInvalidHostnames": True} if is_strict else {}
    with login.direct_client(address, _PROBE_MS, logs_in=False, **lenient) as client:
        return client.admin.command("hello")


def _process(hello: Document) -> str:
    return str(hello["topologyVersion"]["processId"])


def _foreign(dbpaths: list[str]) -> DirectoryError:
    return DirectoryError(f"the server at that address does not run on {', '.join(dbpaths)}")
