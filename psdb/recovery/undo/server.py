"""The client of an undo, connected to the server of the data directory and to no other.

A copy of a directory has the same collections, documents and member ids, so its content cannot
identify its server. The process that holds its lock can. The operating system knows the ports of
that process, and `hello` tells any client whether two addresses lead to the same process.
"""

from __future__ import annotations

import argparse
import asyncio
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context
from pathlib import Path
from typing import Any, Final

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure

from psdb.cli.tls_options import tool_flags
from psdb.embedded import lease
from psdb.launch import cluster_file, data_directory, listeners
from psdb.launch.data_directory import DirectoryError
from psdb.recovery.journals import Source
from psdb.tools import connecting, directories
from psdb.tools.addresses import addresses_of
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_store.files.inventory import LOCK_NAME, take_inventory

_PROBE_MS: Final = 3000
_SELECTION_MS: Final = 30_000
"""Long enough for an election."""
_WHOLE_CLUSTER: Final = (
    "Give a router's --uri, and a --dbpath with a running member of the config servers and of each "
    "shard"
)


@contextmanager
def connected(
    options: argparse.Namespace, sources: Sequence[Source]
) -> Iterator[tuple[MongoClient[Any], list[str]]]:
    """Yield a client, and the flags with which another tool would reach the same server."""
    directory, running = options.dbpath[0], [one for one in sources if one.is_running]
    with ExitStack() as stack:
        if running and not lease.is_served(Path(directory)):
            if options.uri:
                connecting.add_client_options(addresses_of(options.uri).login)
            uri = _checked_uri(options, running)
            flags = _login_flags(uri)
        else:
            uri, flags = _lease(stack, options), [f"--dbpath={directory}"]
        yield stack.enter_context(_client(uri)), flags


def _lease(stack: ExitStack, options: argparse.Namespace) -> str:
    """Open the directory as `psdb import --dbpath` does. The owner of its files needs no login."""
    directory, *others = options.dbpath
    if others:
        raise DirectoryError(f"no server is running on {directory}; start the deployment")
    if connecting.arguments() or (options.uri and not lease.is_served(Path(directory))):
        raise DirectoryError(
            f"no server is running on {directory}; start it, or omit --uri, the login and TLS to "
            "open the directory itself"
        )
    given = options.uri and _hello_at(options.uri)  # the URI of a client of `psdb.open`
    held = argparse.Namespace(command="undo", served_directory=directory)
    stack.enter_context(directories.serving(held))
    if given and _process(given) != _process(_hello_at(held.uri)):
        raise _foreign(options)
    return str(held.uri)


def _checked_uri(options: argparse.Namespace, sources: list[Source]) -> str:
    own = _hellos(_addresses(options.dbpath, sources))
    uri: str = options.uri or _uri_of(own, options.dbpath[0])
    with _client(uri) as client:
        hello = client.admin.command("hello")
        if not _is_own(client, hello, own, sources):
            raise _foreign(options)
        if _is_router(hello):
            _check_all_shards(client, sources)
        elif any(map(_is_in_cluster, sources)):
            raise DirectoryError(
                f"{sources[0].path} belongs to a sharded cluster. {_WHOLE_CLUSTER}"
            )
    return uri


def _is_own(
    client: MongoClient[Document], hello: Document, own: dict[str, Document], sources: list[Source]
) -> bool:
    """Return whether a server is one of the `own`, or belongs to their replica set or cluster."""
    if not own:  # the ports are unknown, as on macOS or from another container
        holders = {listeners.lock_holder(Path(one.path, LOCK_NAME)) for one in sources}
        return client.admin.command("serverStatus")["pid"] in holders
    processes = set(map(_process, own.values()))
    if _process(hello) in processes:
        return True
    peers = [host for role in ("hosts", "passives", "arbiters") for host in hello.get(role, ())]
    if _is_router(hello):
        peers = list(client.admin.command("getShardMap")["hosts"])
    return not processes.isdisjoint(map(_process, _hellos(peers).values()))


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


def _addresses(dbpaths: Sequence[str], sources: list[Source]) -> list[str]:
    """Return the addresses of the servers on some directories, and of the routers of `psdb up`."""
    if listed := [one for path in dbpaths for one in cluster_file.read(Path(path)).values()]:
        return [one.address for one in listed]
    found: list[str] = []
    for source in sources:
        addresses = listeners.of_lock_holder(Path(source.path, LOCK_NAME))
        found += _first_to_answer(addresses)
        if not addresses and not source.shares_clock:
            found += [row["host"] for row in (source.membership or {}).get("members", ())]
    return list(dict.fromkeys(found))


def _first_to_answer(addresses: list[str]) -> list[str]:
    """Return at most one address. A dashboard's port would only let the probe time out."""
    pool = ThreadPoolExecutor()
    probes = [pool.submit(copy_context().run, _hellos, [address]) for address in addresses]
    pool.shutdown(wait=False)
    return next(filter(None, (list(probe.result()) for probe in as_completed(probes))), [])


def _uri_of(own: dict[str, Document], directory: str) -> str:
    if routers := [address for address, hello in own.items() if _is_router(hello)]:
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
    return data_directory.is_in_cluster(asyncio.run(take_inventory(source.disk, source.path)))


def _client(uri: str) -> MongoClient[Document]:
    return MongoClient(
        uri,
        readPreference="primary",
        serverSelectionTimeoutMS=_SELECTION_MS,
        **connecting.arguments(),
    )


def _hello_at(uri: str) -> Document:
    with _client(uri) as client:
        return client.admin.command("hello")


def _hellos(addresses: Iterable[str]) -> dict[str, Document]:
    """Return the replies of the servers that answer. They are not given the login."""
    replies, settings = {}, connecting.arguments()
    # A certificate need not name the address that the operating system reports.
    is_strict = settings.get("tls") and "tlsInsecure" not in settings
    lenient = {"tlsAllowInvalidHostnames": True} if is_strict else {}
    for address in addresses:
        client = connecting.direct_client(address, _PROBE_MS, logs_in=False, **lenient)
        with client, suppress(ConnectionFailure):
            replies[address] = client.admin.command("hello")
    return replies


def _process(hello: Document) -> object:
    return hello["topologyVersion"]["processId"]


def _is_router(hello: Document) -> bool:
    return hello.get("msg") == "isdbgrid"


def _foreign(options: argparse.Namespace) -> DirectoryError:
    return DirectoryError(f"the server at --uri does not run on {', '.join(options.dbpath)}")


def _login_flags(uri: str) -> list[str]:
    """Return the flags for the addresses and the login of a connection, without its secrets."""
    addresses = addresses_of(uri)
    set_name = addresses.options.get("replicaset")
    public = f"mongodb://{','.join(addresses)}/" + (f"?replicaSet={set_name}" if set_name else "")
    return [f"--uri={public}", *tool_flags(connecting.arguments())]
