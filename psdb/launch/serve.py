"""Running a server: event loop, world, listening, signals, exit codes."""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import sys
from collections.abc import Coroutine
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from psdb.cli import recovery_bar
from psdb.dashboard import child as dashboard
from psdb.launch import data_directory, first_user, metrics
from psdb.launch.key_file import KeyFileError, read_keys
from psdb.launch.signals import stop_signals
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_server.diagnostics.process_info import memory_total_bytes
from psdb_server.node import Node
from psdb_store.options import StoreOptions
from psdb_wire.channel import LocalChannel
from psdb_wire.server import Server
from psdb_world import collector, descriptors, lifeline
from psdb_world.log import Logger
from psdb_world.log_writer import Output, RealLog
from psdb_world.ports import World
from psdb_world.real import FILES, RealClock, real_world
from psdb_world.tls import Tls, TlsError

EXIT_CANNOT_LISTEN: Final = 48
EXIT_CANNOT_OPEN: Final = 100
EXIT_FAILED: Final = 1
EXIT_BAD_OPTIONS: Final = 2
_CACHE_BYTES_MIN: Final = 256 * 2**20
_MEMORY_SECONDS: Final = 2.0
_COLLECT_TURNS: Final = 10
_HOLDS: Final = {"up": "one process"}
"""What the folder of a command holds; that of others is one server's."""
_SERVICES: Final = {"router": "R", "shardsvr": "S", "configsvr": "S"}


def serve(options: argparse.Namespace, document: Document) -> int:
    """Run the server that a command line asks for until SIGTERM or SIGINT."""
    if getattr(options, "dbpath", None):
        options.dbpath = str(Path(options.dbpath).absolute())
    stdout = Output(sys.stdout.fileno()) if sys.stdout is not None else None
    try:
        log = _log(options, stdout)
    except OSError as error:
        sys.stderr.write(f"Error: cannot write the log {options.logpath}: {error.strerror}\n")
        return EXIT_FAILED
    try:
        keys = read_keys(options.keyFile) if options.keyFile else ()
        durable = getattr(options, "durability", None) != "none"
        tls = None if options.tls is None else Tls(options.tls)
        world = real_world(log=log.logger, durable=durable, tls=tls)
        world = replace(
            world,
            cluster_keys=keys,
            takes_keyless=options.transitionToAuth,
            time_keys=(keys or (world.secrets(32),)) if options.auth else (),
        )
        if options.faults:
            from psdb_world.faults import with_faults

            world = with_faults(world)
        return _run(_serve(options, document, world, log, stdout))
    except (KeyFileError, TlsError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return EXIT_FAILED
    finally:
        log.flush()
        if stdout is not None:
            stdout.flush()


def _run(work: Coroutine[Any, Any, int]) -> int:
    try:
        import uvloop
    except ImportError:
        return asyncio.run(work)
    return int(uvloop.run(work))


async def _serve(
    options: argparse.Namespace,
    document: Document,
    world: World,
    output: RealLog,
    stdout: Output | None,
) -> int:
    limit = descriptors.raise_limit()
    FILES.fill()
    world = replace(world, connections_max=descriptors.server_limit(limit))
    log = world.log.bind(component="CONTROL")
    try:
        if options.command != "router":
            data_directory.check(Path(options.dbpath), _HOLDS.get(options.command, "server"))
        with collector.paused():
            nodes, start, stop = _make(world, options, document)
    except (MongoError, ValueError) as error:
        sys.stderr.write(f"Error: {getattr(error, 'message', error)}\n")
        return EXIT_BAD_OPTIONS
    front = nodes[0]
    _name(nodes, options.port)
    stopped = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in stop_signals():
        loop.add_signal_handler(number, stopped.set)
    loop.add_signal_handler(signal.SIGUSR1, output.rotate)
    if options.supervised:
        lifeline.watch(sys.stdin.fileno(), stopped.set)
    front.request_stop, front.rotate_log = stopped.set, output.rotate
    log.info(23285, "PSDB starting", role=options.command, dbPath=getattr(options, "dbpath", None))
    collector.keep_short()
    try:
        await start()
        if options.command == "up":
            config = LocalChannel(nodes[1].handle, lambda: 0)
            await first_user.ensure(partial(config.command, "admin"), options.first_user)
    except (MongoError, OSError) as error:
        log.bind(component="STORAGE").fatal(28595, "Cannot start", error=str(error))
        output.flush()
        what = f"cannot open the dbpath {options.dbpath}: " if isinstance(error, OSError) else ""
        sys.stderr.write(f"psdb: {what}{error}\n")
        return EXIT_CANNOT_OPEN
    collector.set_apart()
    front.server = server = Server(
        world,
        front.handler,
        quiet=front.parameters["quiet"],
        connections_max=descriptors.client_limit(limit, options.maxConns),
        asks_users=front.asks_users,
    )
    try:
        port = await _listen(server, options, front)
    except OSError as error:
        log.bind(component="NETWORK").error(23024, "Failed to set up listener", error=str(error))
        output.flush()
        sys.stderr.write(f"psdb: cannot listen on port {options.port}: {error}\n")
        await stop()
        return EXIT_CANNOT_LISTEN
    _name(nodes, port)
    _announce(log, options, port)
    if options.command == "up" and stdout is not None:
        stdout.write(f"PSDB is ready: mongodb://127.0.0.1:{port}{_needs_tls(world)}")
    tending = loop.create_task(_tend_memory(world))
    await dashboard.serve_until(stopped, options, f"127.0.0.1:{port}")
    tending.cancel()
    log.info(23378, "Signal received, stopping")
    code = 0
    try:
        await stop()
    except MongoError as error:
        # What was acknowledged is in the journal: the next start applies it.
        code = EXIT_FAILED
        log.error(7100008, "The last checkpoint failed", error=str(error))
    log.info(23138, "Shutting down", exitCode=code)
    return code


def _needs_tls(world: World) -> str:
    """Return what a connection string says where every client has to encrypt."""
    return "" if world.tls is None or world.tls.takes_plain else "/?tls=true"


async def _tend_memory(world: World) -> None:
    """Let the system have what was freed, now and then, and collect what was used lately.

    The collector comes by itself when there are many new objects; a few may keep large messages.
    """
    while True:
        for _ in range(_COLLECT_TURNS):
            await asyncio.sleep(_MEMORY_SECONDS)
            if world.memory is not None:
                await world.memory.give_back()
        collector.collect()


def _log(options: argparse.Namespace, stdout: Output | None) -> RealLog:
    """Open the log: JSON to a file or pipe, lines for people to a terminal."""
    is_terminal = not options.logpath and stdout is not None and sys.stdout.isatty()
    return RealLog(
        RealClock(),
        Output.to_file(options.logpath) if options.logpath else stdout,
        service=_SERVICES.get(options.command, "-"),
        readable=is_terminal,
        colours=is_terminal and "NO_COLOR" not in os.environ,
    )


def _name(nodes: list[Node], port: int) -> None:
    """Tell all nodes of the process by which name they are reached."""
    for node in nodes:
        node.host = f"localhost:{port}"


def _make(
    world: World, options: argparse.Namespace, document: Document
) -> tuple[list[Node], Any, Any]:
    """Make the nodes; return them, first the one that listens, and what starts and stops them."""
    from psdb_router.servers.shards import connect_over_network

    if options.command == "up":
        from psdb.launch.cluster import LocalCluster

        cluster = LocalCluster(world, document, options.dbpath)
        for one in cluster.members:
            one.store_options = store_options(options)
        return [cluster.router, *cluster.members], cluster.start, cluster.stop
    if options.command == "router":
        from psdb_router.server import Router

        config = connect_over_network(world, options.configdb)
        router = Router(world, document, config, lambda host: connect_over_network(world, host))
        return [router], router.start, router.stop
    if options.command == "configsvr":
        from psdb_configsvr.server import ConfigServer

        config_server = ConfigServer(world, document, options.dbpath)
        config_server.store_options = store_options(options)
        config_server.connect = lambda host: connect_over_network(world, host)
        return [config_server], config_server.start, config_server.stop
    from psdb_shardsvr.commands.table import MEMBER_COMMANDS
    from psdb_shardsvr.member import Member

    member = Member(world, MEMBER_COMMANDS, document, options.dbpath)
    member.store_options = store_options(options)
    member.connect = lambda host: connect_over_network(world, host)
    return [member], member.start, member.stop


def store_options(options: argparse.Namespace) -> StoreOptions:
    """Take the store's settings from the command line."""
    if options.wiredTigerCacheSizeGB is not None:
        cache_bytes = int(options.wiredTigerCacheSizeGB * 2**30)
    elif options.cacheSizeMB is not None:
        cache_bytes = options.cacheSizeMB * 2**20
    else:
        cache_bytes = max((memory_total_bytes() - 2**30) // 2, _CACHE_BYTES_MIN)
    settings = StoreOptions(
        set_apart=True, cache_bytes=cache_bytes, on_loading=recovery_bar.of_this_process()
    )
    if options.oplogSize is not None:
        settings = replace(settings, oplog_bytes=options.oplogSize * 2**20)
    if options.oplogMinRetentionHours is not None:
        kept_ms = int(options.oplogMinRetentionHours * 3_600_000)
        settings = replace(settings, oplog_retention_ms=kept_ms)
    return settings


async def _listen(server: Server, options: argparse.Namespace, front: Node) -> int:
    """Listen on all addresses asked for; return the port."""
    addresses = ["0.0.0.0"] if options.bind_ip_all else options.bind_ip.split(",")  # noqa: S104
    port = options.port
    for address in addresses:
        port = await server.listen(address.strip(), port)
        if options.command == "router" and options.sharedPort:
            await server.listen(address.strip(), options.sharedPort, shared=True)
    if options.metricsPort is not None:
        await metrics.listen(front, [one.strip() for one in addresses], options.metricsPort)
    return int(port)


def _announce(log: Logger, options: argparse.Namespace, port: int) -> None:
    """Write the lines that harnesses wait for."""
    if not options.auth:
        log.warning(
            22120,
            "Access control is not enabled for the database. Read and write access to data "
            "and configuration is unrestricted",
        )
    if getattr(options, "durability", None) == "none":
        log.warning(
            7100012, "Writes are acknowledged before they are on the disk (--durability none)"
        )
    if not getattr(options, "replSet", ""):
        log.bind(component="REPL").info(
            21331, "transition to primary complete; database writes are now permitted"
        )
    log.bind(component="NETWORK").info(
        23016, "Waiting for connections", port=port, ssl="off" if options.tls is None else "on"
    )
