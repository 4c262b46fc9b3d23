"""The lifecycle of one server process: startup, listening, signal handling and shutdown."""

from __future__ import annotations

import argparse
import asyncio
import os
import platform
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from psdb.directory import data_directory, roster, secured_directory, server_file
from psdb.directory.key_file import KeyFileError, read_keys
from psdb.launch import (
    access_warning,
    activity,
    backup_task,
    cache_size,
    first_user,
    metrics,
    recovery_bar,
)
from psdb.launch import dashboard_process as dashboard
from psdb.launch.build_info import build_info
from psdb.launch.ports import listen_addresses
from psdb.terminal.errors import UsageError
from psdb.terminal.exit_codes import (
    EXIT_BAD_OPTIONS,
    EXIT_CANNOT_LISTEN,
    EXIT_CANNOT_OPEN,
    EXIT_FAILED,
)
from psdb.terminal.failures import describe_listen_error
from psdb.terminal.messages import print_error
from psdb_base import optional
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.addresses import is_loopback
from psdb_base.scheduling import scheduler
from psdb_base.scheduling.pausing import LargeDocuments, Pause
from psdb_server.diagnostics.stall_log import logging_stalls
from psdb_server.node import Node
from psdb_server.node_findings import of_temporary_space
from psdb_store.errors import StorageDamagedError, in_use
from psdb_store.files import seed_marker
from psdb_store.options import StoreOptions
from psdb_wire.channel import LocalChannel
from psdb_wire.rate_limit import RateLimiter
from psdb_wire.server import Server
from psdb_world import collector, heaps
from psdb_world.background import BackgroundTasks
from psdb_world.event_loop import run_loop
from psdb_world.files import descriptors, ownership
from psdb_world.futures import first_done
from psdb_world.log import Logger
from psdb_world.logs.log_writer import Output, RealLog
from psdb_world.network.tls import Tls, TlsError
from psdb_world.platforms import system
from psdb_world.ports import Disk, World
from psdb_world.real import FILES, RealClock, RealDisk, SharedFile, has_glibc, real_world
from psdb_world.supervision import lifeline, standby
from psdb_world.supervision.liveness import RealLiveness
from psdb_world.supervision.stalls import RealStallMonitor
from psdb_world.testing.application_clock import ApplicationClock
from psdb_world.testing.faults import with_faults

_TRIM_SECONDS: Final = 2.0
_TRIMS_PER_COLLECTION: Final = 10
_REMINDER_SECONDS: Final = 30.0
_SERVICES: Final = {"router": "R", "shardsvr": "S", "configsvr": "S"}

type Host = Callable[[Node, int, asyncio.Event], Awaitable[None]]
"""Runs while a node listens on a port, and returns once the event that stops the server is set."""


class _Servers(NamedTuple):
    """The nodes in this process. Only the first one accepts connections."""

    nodes: list[Node]
    start: Callable[[], Awaitable[None]]
    stop: Callable[[], Awaitable[None]]

    def set_address(self, options: argparse.Namespace, port: int) -> None:
        is_local = all(is_loopback(f"{address}:{port}") for address in listen_addresses(options))
        for node in self.nodes:
            node.host = f"{'localhost' if is_local else platform.node().lower()}:{port}"


def serve(
    options: argparse.Namespace,
    document: Document,
    host: Host | None = None,
    *,
    is_checked: bool = False,
    on_ready: Callable[[], None] = lambda: None,
    disk: Disk | None = None,
    output: Output | None = None,
) -> int:
    """Run a server until it receives a stop signal or `shutdown`, and return the exit code.

    A `host` takes the place of the ready message and the dashboard, and of `on_ready`. `is_checked`
    means that the caller has found the data directory to be whole. `disk` replaces the real one,
    and `output` is the log file if the caller has opened it.
    """
    if getattr(options, "dbpath", None):
        options.dbpath = str(Path(options.dbpath).absolute())
        ownership.preserve(options.dbpath)
    if has_glibc():
        heaps.configure()
    stdout = Output(sys.stdout.fileno()) if sys.stdout is not None else None
    try:
        log = _open_log(options, stdout, output)
        if options.rotates_log:
            log.rotate()
    except OSError as error:
        sys.stderr.write(f"Error: cannot write the log {options.logpath}: {error.strerror}\n")
        return EXIT_FAILED
    try:
        is_unchecked = options.command != "router" and disk is None
        if is_unchecked and (code := _check_directory(options, log, is_checked)):
            return code
        keys = read_keys(options.keyFile) if options.keyFile else ()
        durable = getattr(options, "durability", None) != "none"
        tls = None if options.tls is None else Tls(options.tls)
        world = real_world(log=log.logger, durable=durable, tls=tls)
        world = replace(
            world,
            disk=disk or world.disk,
            stalls=RealStallMonitor() if RealStallMonitor.is_available else None,
            liveness=RealLiveness(tls, world.network.resolver, standby=standby.is_available()),
            spill_sizes=cache_size.spill_sizes(),
            process_id=world.random.uuid().hex(),
            cluster_keys=keys,
            accepts_keyless_members=options.transitionToAuth,
            time_keys=(keys or (world.secrets(32),)) if options.auth else (),
        )
        return run_loop(
            _serve(
                options,
                document,
                _for_tests(world, options),
                log,
                host or partial(_host, options, stdout, on_ready),
            )
        )
    except (KeyFileError, TlsError, _TestFileError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return EXIT_FAILED
    finally:
        log.flush()
        if stdout is not None:
            stdout.flush()


def _check_directory(options: argparse.Namespace, output: RealLog, is_checked: bool) -> int:
    """Return 0 if the server may start on its data directory, or else an exit code."""
    dbpath = Path(options.dbpath)
    kind: data_directory.Kind = "one process" if options.command == "up" else "server"
    log = output.logger.bind(component="CONTROL", ctx="initandlisten")
    try:
        if is_checked or options.supervised:  # a supervisor checks all of its members at once
            data_directory.check(dbpath, kind)
        else:
            with _reporting(options, log, "starting", data_directory.DISK):
                data_directory.require_whole(dbpath, kind)
    except ValueError as error:
        sys.stderr.write(f"Error: {error}\n")
        return EXIT_BAD_OPTIONS
    except (data_directory.DirectoryError, MongoError, OSError) as error:
        return _cannot_start(options, output, error)
    return 0


def _cannot_start(options: argparse.Namespace, output: RealLog, error: Exception) -> int:
    message = str(error)
    if isinstance(error, OSError):
        message = f"cannot open the dbpath {options.dbpath}: {error}"
    elif isinstance(error, StorageDamagedError):
        message = f"{error}. {data_directory.remedy(Path(options.dbpath))}"
    log = output.logger.bind(component="STORAGE", ctx="initandlisten")
    log.fatal(28595, "Cannot start", error=message)
    output.flush()
    print_error(message)
    return EXIT_CANNOT_OPEN


def _reporting(
    options: argparse.Namespace, log: Logger, phase: str, disk: Disk
) -> AbstractContextManager[None]:
    real = cast("RealDisk", disk)
    return activity.reporting(log, phase, lambda: real.submitted, to_terminal=bool(options.logpath))


class _TestFileError(Exception):
    """The file of `--testClock` or `--scanReport` is unusable."""


def _for_tests(world: World, options: argparse.Namespace) -> World:
    """Add the test facilities that the options request."""
    try:
        if options.testClock:
            world = replace(
                world, application_clock=ApplicationClock(options.testClock, world.clock)
            )
        if options.scanReport:
            world = replace(world, scan_report=SharedFile(options.scanReport))
    except (OSError, ValueError) as error:
        raise _TestFileError(error) from None
    if options.faults:  # only test deployments have this flag
        system.skip_drive_flushes()
        world = with_faults(world)
    return world


async def _serve(
    options: argparse.Namespace, document: Document, world: World, output: RealLog, host: Host
) -> int:
    limit = descriptors.raise_limit()
    FILES.fill()
    world = replace(world, connections_max=descriptors.server_limit(limit))
    log = world.log.bind(component="CONTROL", ctx="initandlisten")
    try:
        with collector.permanent():
            servers = _create_servers(world, options, document)
    except (MongoError, ValueError) as error:
        sys.stderr.write(f"Error: {getattr(error, 'message', error)}\n")
        return EXIT_BAD_OPTIONS
    front = servers.nodes[0]
    servers.set_address(options, options.port)
    stopped = _handle_signals(front, output, supervised=options.supervised)
    dbpath = getattr(options, "dbpath", None)
    log.info(23285, "PSDB starting", pid=os.getpid(), role=options.command, dbPath=dbpath)
    log.info(23403, "Build Info", buildInfo=build_info(front.parameters.version))
    _report_invalid_certificate(world, log)
    # The loop would track each stage of each pipeline, only to close those left at exit.
    sys.set_asyncgen_hooks(firstiter=None)
    collector.keep_pauses_short()
    # The journal's thread needs the interpreter lock several times for one write.
    sys.setswitchinterval(scheduler.SLICE_SECONDS / 8)
    (await scheduler.use_clock(time.perf_counter)).after_turn = collector.after_turn
    LargeDocuments.building = collector.freezing
    Pause.submit = world.disk.submit
    try:
        with _reporting(options, log, "starting", world.disk):
            await _start(servers, options)
    except (MongoError, OSError) as error:
        return _cannot_start(options, output, error)
    waits_for_catalog = getattr(options, "waitForCatalog", False)
    if waits_for_catalog and not await _reaches_catalog(front, stopped, log):
        return await _stop(servers, log.bind(ctx="main"))
    collector.gc_freeze()
    descriptors.reserve_for_imports(FILES)
    front.server = server = Server(
        world,
        front.handler,
        quiet=front.parameters["quiet"] or _hides_connections(options),
        connections_max=descriptors.client_limit(limit, options.maxConns),
        enforces_auth=front.enforces_auth,
        rate_limiter=RateLimiter(front.connection_rate_limit, world.clock.monotonic),
        ends_on_disconnect=front.ends_on_disconnect,
        admission=servers.nodes[-1].admission_control(),  # in `psdb up`, that of the shard
    )
    try:
        port = await _listen(server, options, front)
    except _ListenError as error:
        log.bind(component="NETWORK").error(23024, "Failed to set up listener", error=str(error))
        output.flush()
        print_error(str(error))
        await servers.stop()
        return EXIT_CANNOT_LISTEN
    servers.set_address(options, port)
    with _keeping_roster(options, world.disk), _publishing(options, servers, port):
        for one in of_temporary_space(front, front.host):
            log.warning(7100073, "The server needs attention", cause=one.cause, remedy=one.remedy)
        _announce(log, options, port)
        trimming = BackgroundTasks(world).supervise("MemoryTrimmer", lambda: _trim_memory(world))
        registries = [node.operations for node in servers.nodes]
        with logging_stalls(world, registries, front.parameters["stallLogMillis"]):
            code = await _exit_code(host(front, port, stopped))
        trimming.cancel()
        with _reporting(options, log, "stopping", world.disk):
            return await _stop(servers, log.bind(ctx="main")) or code


async def _exit_code(hosting: Awaitable[None]) -> int:
    try:
        await hosting
    except UsageError as error:
        print_error(str(error))
        return error.exit_code
    return 0


async def _reaches_catalog(router: Any, stopped: asyncio.Event, log: Logger) -> bool:
    """Wait until a router has reached a config server; return False if it must stop first."""
    waits = [asyncio.ensure_future(one) for one in (router.wait_for_catalog(), stopped.wait())]
    while not any(task.done() for task in waits):
        # This line counts as progress, without which `--fork` would kill the router.
        log.info(activity.LINE_ID, "Waiting for a config server before listening")
        with suppress(TimeoutError):
            await asyncio.wait_for(first_done(*waits), _REMINDER_SECONDS)
    for task in waits:
        if not task.cancel():
            task.result()
    return not stopped.is_set()


def _report_invalid_certificate(world: World, log: Logger) -> None:
    """Log a certificate that clients will refuse. The server starts, so that it can be rotated."""
    try:
        if world.tls is not None:
            world.tls.check_dates(world.clock.now_ms())
    except TlsError as error:
        log.bind(component="NETWORK").error(28652, "Invalid TLS certificate", error=str(error))


def _keeping_roster(options: argparse.Namespace, disk: Disk) -> AbstractContextManager[None]:
    if options.command != "up":
        return nullcontext()
    dbpath = Path(options.dbpath)
    names = data_directory.member_names(dbpath, "one process")
    return roster.keeping(dbpath, names, disk if disk.is_read_only else None)


def _publishing(
    options: argparse.Namespace, servers: _Servers, port: int
) -> AbstractContextManager[None]:
    """Publish the address of the server in its directory. An embedded server has its own file."""
    if options.command == "router" or hasattr(options, "detached"):
        return nullcontext()
    members: list[Any] = servers.nodes[1:] or servers.nodes
    directories = [Path(member.storage.dbpath) for member in members]
    process_id = str(servers.nodes[0].process_id)
    return server_file.published(directories, listen_addresses(options), port, process_id)


async def _host(
    options: argparse.Namespace,
    stdout: Output | None,
    on_ready: Callable[[], None],
    front: Node,
    port: int,
    stopped: asyncio.Event,
) -> None:
    def log(text: str) -> None:  # a forked server has no standard error
        front.world.log.bind(ctx="backup").warning(7100095, "Continuous backup", report=text)

    connect = partial(LocalChannel, front.handle, lambda: 0)
    async with backup_task.running(options, connect, log if options.fork else None):
        if options.command == "up" and stdout is not None:
            tls = front.world.tls
            suffix = "" if tls is None or tls.accepts_plaintext else "/?tls=true"
            stdout.write(f"PSDB is ready: mongodb://127.0.0.1:{port}{suffix}")
            if options.fork:
                stdout.flush()
        on_ready()
        await dashboard.serve_until(stopped, options, f"127.0.0.1:{port}")


def _remove_seed_marker(options: argparse.Namespace, disk: Disk) -> None:
    """A standalone accepts writes, so its data is no longer disposable."""
    if options.command != "router" and not getattr(options, "replSet", ""):
        if disk.exists(marker := f"{options.dbpath}/{seed_marker.NAME}"):
            disk.remove(marker)


def _handle_signals(front: Node, output: RealLog, *, supervised: bool) -> asyncio.Event:
    """Install the signal handlers, and return the event that requests a shutdown."""
    stopped = asyncio.Event()
    system.on_stop_signal(stopped.set)
    system.on_rotate_signal(output.rotate)
    if supervised:
        lifeline.watch(sys.stdin.fileno(), stopped.set)
    front.request_stop, front.rotate_log = stopped.set, output.rotate
    return stopped


async def _start(servers: _Servers, options: argparse.Namespace) -> None:
    _remove_seed_marker(options, servers.nodes[0].world.disk)
    await servers.start()
    if options.command == "up":
        is_detached = getattr(options, "detached", None)
        if not is_detached and data_directory.contains(Path(options.dbpath), "processes"):
            raise in_use(options.dbpath)  # it has grown between its verification and its locking
        config = LocalChannel(servers.nodes[1].handle, lambda: 0)
        await first_user.ensure(partial(config.command, "admin"), options.first_user)
        has_exception = options.auth and servers.nodes[0].parameters["enableLocalhostAuthBypass"]
        if has_exception and await servers.nodes[1].accounts.is_empty():
            access_warning.print_warning(access_warning.NO_USER)
    if not options.auth:
        await _warn_about_open_access(servers, options)
    elif options.command != "router":
        await _mark_secured(servers, options)


async def _mark_secured(servers: _Servers, options: argparse.Namespace) -> None:
    """Mark the directories as `secured_directory.apply` has decided."""
    members: list[Any] = servers.nodes[1:] or servers.nodes  # the first of these has the users
    directories = [options.dbpath, *(member.storage.dbpath for member in members)]
    mark = partial(secured_directory.write, members[0].world.disk, directories)
    if options.marks_at_first_user and await members[0].accounts.is_empty():
        members[0].before_new_user = mark
    elif options.markSecured or options.marks_at_first_user:
        mark()


async def _warn_about_open_access(servers: _Servers, options: argparse.Namespace) -> None:
    # A supervised server's stderr is its log file.
    to_stderr = not options.supervised
    if to_stderr and first_user.without_variables(os.environ) != dict(os.environ):
        print_error(
            f"WARNING: psdb {options.command} ignores MONGO_INITDB_ROOT_*, and authentication is "
            "disabled. Only psdb up and the container's entry point use these variables"
        )
    # Asking the router of `psdb up` would run `usersInfo`, and so import all command modules.
    node = servers.nodes[1 if options.command == "up" else 0]
    if options.command == "router" or getattr(options, "replSet", ""):
        warn = partial(access_warning.warn_when_users_are_known, node, to_stderr=to_stderr)
        node.services.supervise("AccessWarning", warn)
    else:
        await access_warning.warn_if_users_exist(node, to_stderr=to_stderr)


async def _stop(servers: _Servers, log: Logger) -> int:
    log.info(23378, "Signal received, stopping")
    code = 0
    try:
        await servers.stop()
    except MongoError as error:
        # Acknowledged writes are in the journal, which the next start replays.
        code = EXIT_FAILED
        log.error(7100008, "The last checkpoint failed", error=str(error))
    log.info(23138, "Shutting down", exitCode=code)
    return code


async def _trim_memory(world: World) -> None:
    """Periodically return freed memory to the operating system and run the garbage collector.

    Automatic collection depends on the number of new objects, but a few can retain large messages.
    """
    while True:
        for _ in range(_TRIMS_PER_COLLECTION):
            await asyncio.sleep(_TRIM_SECONDS)
            if world.memory is not None:
                await world.memory.trim()
            collector.collect_young()
        collector.collect()


def _logs_to_terminal(options: argparse.Namespace) -> bool:
    return not options.logpath and sys.stdout is not None and sys.stdout.isatty()


def _hides_connections(options: argparse.Namespace) -> bool:
    """Return whether a dashboard's connections would scroll the addresses off a terminal."""
    has_dashboard = getattr(options, "dashboard", None) is not None
    return has_dashboard and not options.verbose and _logs_to_terminal(options)


def _open_log(options: argparse.Namespace, stdout: Output | None, opened: Output | None) -> RealLog:
    """Open the log: JSON for a file or pipe, human-readable lines for a terminal."""
    is_terminal = _logs_to_terminal(options)
    Output.renames = options.logRotate != "reopen" and not options.syslog
    return RealLog(
        RealClock(),
        opened or (Output.to_file(options.logpath) if options.logpath else stdout),
        service=_SERVICES.get(options.command, "-"),
        readable=is_terminal,
        colors=is_terminal and "NO_COLOR" not in os.environ,
    )


def _create_servers(world: World, options: argparse.Namespace, document: Document) -> _Servers:
    from psdb_server.peers.shards import connect_over_network

    if options.command == "up":
        from psdb.launch.cluster import DetachedCluster, LocalCluster

        cluster = (
            DetachedCluster(world, document, options.detached)
            if getattr(options, "detached", None)
            else LocalCluster(world, document, options.dbpath)
        )
        for node in cluster.members:
            node.store_options = store_options(options)
        return _Servers([cluster.router, *cluster.members], cluster.start, cluster.stop)
    if options.command == "router":
        from psdb_router.commands.table import ROUTER_COMMANDS
        from psdb_router.server import Router

        config = connect_over_network(world, options.configdb)
        router = Router(
            world, ROUTER_COMMANDS, document, config, lambda host: connect_over_network(world, host)
        )
        return _Servers([router], router.start, router.stop)
    if options.command == "configsvr":
        from psdb_configsvr.server import ConfigServer

        config_server = ConfigServer(world, document, options.dbpath)
        config_server.store_options = store_options(options)
        config_server.connect = lambda host: connect_over_network(world, host)
        return _Servers([config_server], config_server.start, config_server.stop)
    from psdb_shardsvr.commands.table import MEMBER_COMMANDS
    from psdb_shardsvr.member import Member

    member = Member(world, MEMBER_COMMANDS, document, options.dbpath)
    member.store_options = store_options(options)
    member.identity.has_role = not options.noClusterRole
    member.connect = lambda host: connect_over_network(world, host)
    return _Servers([member], member.start, member.stop)


def store_options(options: argparse.Namespace) -> StoreOptions:
    """Return the storage engine's settings for a command line."""
    settings = StoreOptions(gc_freeze=True, on_loading=recovery_bar.of_this_process())
    if options.wiredTigerCacheSizeGB is not None:
        cache_bytes = int(options.wiredTigerCacheSizeGB * 2**30)
    elif options.cacheSizeMB is not None:
        cache_bytes = options.cacheSizeMB * 2**20
    else:
        cache_bytes = cache_size.of_machine() * 2**20
        # A small machine shrinks the cache, but must not make snapshots expire sooner.
        usual = StoreOptions(cache_bytes=cache_size.USUAL_MB_MIN * 2**20)
        settings = replace(settings, pinned_bytes_min=usual.pinned_bytes)
    settings = replace(settings, cache_bytes=cache_bytes)
    if getattr(options, "detached", None):
        settings = replace(settings, leaves_set=True, oplog_end=options.oplog_end)
    if options.oplogSize is not None:
        settings = replace(settings, oplog_bytes=options.oplogSize * 2**20)
    if options.oplogMinRetentionHours is not None:
        retention_ms = int(options.oplogMinRetentionHours * 3_600_000)
        settings = replace(settings, oplog_retention_ms=retention_ms)
    return settings


async def _listen(server: Server, options: argparse.Namespace, front: Node) -> int:
    """Listen on all configured addresses and return the port."""
    addresses = listen_addresses(options)
    port = options.port
    for address in addresses:
        with _listening("--port", port):
            port = await server.listen(address, port)
        if options.command == "router" and options.sharedPort:
            with _listening("--sharedPort", options.sharedPort):
                await server.listen(address, options.sharedPort, shared=True)
    if options.metricsPort is not None:
        with _listening("--metricsPort", options.metricsPort):
            await metrics.listen(front, addresses, options.metricsPort)
    return int(port)


class _ListenError(Exception):
    """A listener cannot be opened. The message names its port and flag."""


@contextmanager
def _listening(flag: str, port: int) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise _ListenError(describe_listen_error(error, flag, port)) from error


def _announce(log: Logger, options: argparse.Namespace, port: int) -> None:
    """Log the startup warnings and the mongod messages that test harnesses wait for."""
    if not options.auth:
        log.warning(
            22120,
            "Access control is not enabled for the database. Read and write access to data "
            "and configuration is unrestricted",
        )
    if getattr(options, "durability", None) == "none":
        log.warning(
            7100012, "Writes are acknowledged before they are synced to disk (--durability none)"
        )
    if notice := optional.absence("icu"):
        log.warning(7100019, f"ICU is not installed: {notice}")
    if not getattr(options, "replSet", ""):
        log.bind(component="REPL").info(
            21331, "transition to primary complete; database writes are now permitted"
        )
    log.bind(component="NETWORK", ctx="listener").info(
        23016, "Waiting for connections", port=port, ssl="off" if options.tls is None else "on"
    )
