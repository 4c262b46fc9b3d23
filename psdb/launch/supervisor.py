"""The process supervisor of a multi-process `psdb up`.

A server that exits unexpectedly is restarted with exponential backoff. Each server's stdin is a
pipe from the supervisor, so the servers stop when the supervisor dies for any reason.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from psdb.directory import cluster_file, data_directory, disk_room, roster, secured_directory
from psdb.directory.key_file import read_keys, restrict_key
from psdb.directory.layout import HOST, Layout, Process, check_includes, next_port
from psdb.directory.shape import Shape
from psdb.launch import (
    access_warning,
    backup_task,
    first_user,
    growth,
    orphans,
    recovery_bar,
    scaling,
)
from psdb.launch import dashboard_process as dashboard
from psdb.launch.activity import INTERVAL_SECONDS, Patience
from psdb.launch.child_arguments import command_line
from psdb.launch.cluster_setup import AS_CLIENT, ClusterBootstrap
from psdb.launch.fork_server import Child, ForkServer, Main
from psdb.launch.options.server_options import DEFAULT_PORTS, AutoRouterCount
from psdb.launch.ports import Ports
from psdb.launch.setup_steps import BootstrapError
from psdb.terminal.errors import UsageError
from psdb.terminal.exit_codes import (
    EXIT_BAD_OPTIONS,
    EXIT_CANNOT_LISTEN,
    EXIT_CANNOT_OPEN,
    EXIT_FAILED,
    EXIT_INTERRUPTED,
)
from psdb.terminal.messages import print_error, print_line
from psdb_base import optional
from psdb_base.errors import MongoError
from psdb_wire.handshake import member_handshake
from psdb_world.files import ownership
from psdb_world.network.tls import Tls, TlsError
from psdb_world.platforms import system
from psdb_world.ports import World
from psdb_world.real import RealDisk, real_world

if TYPE_CHECKING:
    from psdb_server.peers.shards import Shard

READY_SECONDS_MAX: Final = 60.0
STOP_SECONDS_MAX: Final = 20.0
"""These limits count from the last progress that a server has logged."""
BACKOFF_SECONDS: Final = 0.2
BACKOFF_SECONDS_MAX: Final = 10.0
STABLE_SECONDS: Final = 30.0
"""The uptime after which a server's backoff is reset."""
_FATAL_EXIT_CODES: Final = frozenset({EXIT_BAD_OPTIONS, EXIT_CANNOT_LISTEN, EXIT_CANNOT_OPEN})
"""Startup failures that a restart cannot fix."""
_LOG_NAME: Final = "supervisor.log"
"""The file that receives the supervisor's messages after `--fork`."""


def supervise(
    options: argparse.Namespace,
    shape: Shape,
    command: Sequence[str],
    main: Main,
    on_ready: Callable[[], None],
) -> int:
    """Run the cluster until a stop signal and return the exit code. Each server runs `main`.

    `command` is the user's command line, without passwords.
    """
    dbpath = Path(options.dbpath).absolute()
    ports = Ports()
    orphans.wait_until_stopped(dbpath, STOP_SECONDS_MAX)
    ownership.preserve(str(dbpath))
    # The fork server imports the servers' code while this process verifies the directory.
    fork_server = ForkServer(
        sorted({role for _, role, _ in shape.processes()}), main, detached=options.fork
    )
    try:
        _check_credentials(options)
        _grow_single_process(options, shape, command, dbpath, ports)
        layout = _prepare(options, shape, dbpath, ports)
    except growth.PortError as error:
        message, code = str(error), EXIT_CANNOT_LISTEN
    except KeyboardInterrupt:
        message, code = "interrupted; the same command continues", EXIT_INTERRUPTED
    except (data_directory.DirectoryError, MongoError) as error:
        message, code = str(error), EXIT_CANNOT_OPEN
    except (TlsError, ValueError) as error:
        message, code = str(error), EXIT_BAD_OPTIONS
    except OSError as error:
        message, code = f"cannot write to {dbpath}: {error}", EXIT_FAILED
    else:
        return asyncio.run(_Supervisor(options, layout, fork_server, ports, on_ready).run())
    fork_server.discard()
    print_error(message)
    return code


def _check_credentials(options: argparse.Namespace) -> None:
    if options.keyFile is not None:
        read_keys(options.keyFile)
    if options.tls is not None:
        Tls(options.tls)


def _grow_single_process(
    options: argparse.Namespace, shape: Shape, command: Sequence[str], dbpath: Path, ports: Ports
) -> None:
    """Begin the growth that the flags permit, or complete one that was interrupted."""
    if data_directory.contains(dbpath, "one process") and not shape.replica_set:
        if not options.grow:
            data_directory.check_readable(dbpath)
            raise growth.refusal(dbpath, shape, command)
        growth.begin(dbpath, shape, options, ports)
    elif options.grow and not data_directory.has_data(dbpath):  # as after a mistake in --dbpath
        raise UsageError(f"{dbpath} has no data to grow. Correct --dbpath, or omit --grow")
    if cluster_file.is_unfinished(dbpath):
        check_includes(shape, dbpath)
        growth.finish(dbpath)


def _prepare(options: argparse.Namespace, shape: Shape, dbpath: Path, ports: Ports) -> Layout:
    """Verify the directory and the options, reserve the ports, and store the layout."""
    data_directory.require_whole(dbpath, "processes")
    layout = Layout.plan(dbpath, shape, options.port, ports.reserve)
    disk_room.require_for_new_members(layout)
    for process in layout.processes:
        with suppress(OSError):  # the server reports that its port is in use
            ports.reserve(process.port)
    first = layout.processes[0].port
    if options.port not in (0, DEFAULT_PORTS["up"], first):
        print_error(f"--port {options.port} applies only to new servers; the cluster keeps {first}")
    options.sharedPort = _shared_port(options, layout, ports)
    layout.write(real_world().secrets)
    if options.keyFile is None and layout.key_file.exists():
        restrict_key(layout.key_file)
        options.keyFile = str(layout.key_file)
        read_keys(options.keyFile)
    elif options.keyFile is None and options.auth:
        raise UsageError("this cluster has no key: create a key file and pass it with --keyFile")
    if options.markSecured or options.marks_at_first_user:  # it has a key now
        secured_directory.write(RealDisk(), [str(dbpath)])
    _create_logs(layout)
    scaling.discard_requests(dbpath)
    return layout


def _create_logs(layout: Layout) -> None:
    for process in layout.processes:
        if not layout.log(process).exists():
            RealDisk().open(str(layout.log(process))).close()  # with the directory's owner


def _redirect_messages(log: Path) -> None:
    RealDisk().open(str(log)).close()  # with the directory's owner
    with log.open("ab") as file:
        for descriptor in (1, 2):
            os.dup2(file.fileno(), descriptor)


def _shared_port(options: argparse.Namespace, layout: Layout, ports: Ports) -> int | None:
    """Return the routers' shared port, or None if they have none.

    The port is probed first, because SO_REUSEPORT would let two clusters share it unnoticed.
    """
    taken = [process.port for process in layout.processes]
    requested: int | None = options.sharedPort
    if requested is None and (options.replset or not isinstance(options.routers, AutoRouterCount)):
        return None
    port = requested or next(free for free in iter(ports.reserve, 0) if free not in taken)
    if port not in taken:
        with suppress(OSError), socket.create_server((HOST, port)):
            return port
    raise UsageError(f"--sharedPort {port}: the port is in use")


class _Supervisor:
    def __init__(
        self,
        options: argparse.Namespace,
        layout: Layout,
        fork_server: ForkServer,
        ports: Ports,
        on_ready: Callable[[], None],
    ) -> None:
        self._on_ready = on_ready
        self._options = options
        self._layout = layout
        self._fork_server = fork_server
        self._ports = ports
        self._member_names = layout.member_names
        self._joining: list[str] = []
        self._running: dict[str, Child] = {}
        self._monitors: dict[str, asyncio.Task[None]] = {}
        self._stopping = asyncio.Event()
        self._ready = False
        self._code = 0
        self._signals = 0
        self._logs = [layout.log(process) for process in layout.processes]
        self._patience = Patience(self._logs, READY_SECONDS_MAX, "starting")
        self._until_stopped = ExitStack()

    async def run(self) -> int:
        """Start and bootstrap the servers, then run until a stop is requested."""
        loop = asyncio.get_running_loop()
        system.on_stop_signal(self._on_signal)
        system.on_rotate_signal(self._rotate_logs)
        await self._fork_server.connect()
        listening = loop.create_task(self._listen())
        self._start("configsvr", "shardsvr")
        bootstrap = self._bootstrap()
        formed = loop.create_task(self._form(bootstrap))
        stopped = loop.create_task(self._stopping.wait())
        bar = loop.create_task(recovery_bar.of_children(self._logs))
        watching = loop.create_task(self._watch_startup())
        formed.add_done_callback(lambda _: bar.cancel())
        formed.add_done_callback(lambda _: watching.cancel())
        formed.add_done_callback(lambda _: stopped.cancel())
        try:
            await stopped
        except asyncio.CancelledError:
            await self._serve(bootstrap, formed)
        formed.cancel()
        with self._until_stopped:
            await self._stop()
        self._fork_server.close()
        listening.cancel()
        return self._code

    async def _form(self, bootstrap: ClusterBootstrap) -> None:
        if self._options.grow:
            growth.report(f"starting {len(self._layout.processes)} servers")
            await bootstrap.wait_for_copies(await bootstrap.form(), growth.report)
        else:
            await bootstrap.form()

    async def _watch_startup(self) -> None:
        """Keep reading the logs, so that progress is shown, and timed when it happens."""
        while True:
            await asyncio.sleep(INTERVAL_SECONDS)
            self._patience.has_run_out()

    def _world(self) -> World:
        key_file = self._options.keyFile
        tls = None if self._options.tls is None else Tls(self._options.tls)
        return replace(real_world(tls=tls), cluster_keys=read_keys(key_file) if key_file else ())

    def _bootstrap(self) -> ClusterBootstrap:
        """Create the bootstrap, which authenticates as a cluster member if there is a key."""
        world = self._world()
        return ClusterBootstrap(
            world.network,
            self._layout,
            READY_SECONDS_MAX,
            lambda: self._start("router"),
            greeting=member_handshake(world) if world.cluster_keys else AS_CLIENT,
            user=self._options.first_user,
            is_progressing=lambda: not self._patience.has_run_out(),
        )

    def _start(self, *roles: str) -> None:
        """Start and monitor the servers that have one of the roles and have not been started."""
        for process in self._layout.processes:
            is_new = process.name not in self._monitors
            if process.role in roles and is_new and not self._stopping.is_set():
                self._monitors[process.name] = asyncio.create_task(self._monitor(process))

    async def _listen(self) -> None:
        """Process the fork server's events, and stop the cluster if the fork server exits."""
        await self._fork_server.listen()
        print_error("the fork server exited unexpectedly; stopping the cluster")
        self._code = EXIT_FAILED
        for child in self._running.values():
            child.kill()
            child.ended(-signal.SIGKILL)
        self._stopping.set()

    async def _serve(self, bootstrap: ClusterBootstrap, formed: asyncio.Task[None]) -> None:
        """Print the connection string after the bootstrap, and wait for a stop request."""
        try:
            await formed
        except BootstrapError as error:
            print_error(f"{error}; see the logs in {self._layout.dbpath}")
            self._code = EXIT_FAILED
            return
        self._ready = True
        keeping = roster.keeping(self._layout.dbpath, self._member_names)
        self._until_stopped.enter_context(keeping)
        try:
            async with backup_task.running(self._options, self._connect):
                await self._announce(bootstrap)
                dbpath = self._layout.dbpath
                answering = asyncio.create_task(scaling.answer_requests(dbpath, self._grow))
                await dashboard.serve_until(self._stopping, self._options, self._layout.uri)
                answering.cancel()
        except UsageError as error:
            print_error(str(error))
            self._code = error.exit_code

    def _connect(self) -> Shard:
        """Open a channel to the first router, or to the primary of the replica set."""
        from psdb_server.peers.shards import connect_over_network  # noqa: PLC0415 -- a slow import

        routers = self._layout.of_role("router")
        host = routers[0].address if routers else self._layout.set_address(self._options.replset)
        return connect_over_network(self._world(), host)

    async def _announce(self, bootstrap: ClusterBootstrap) -> None:
        tls = self._options.tls
        secure = tls is not None and tls.mode == "requireTLS"
        uri = self._layout.uri
        suffix = ("&" if "?" in uri else "?") + "tls=true" if secure else ""
        # The servers' own warnings do not reach the terminal.
        with suppress(MongoError, BootstrapError):
            has_users = await first_user.users_exist(bootstrap.run_user_command)
            if has_users and not self._options.auth:
                access_warning.print_warning()
            elif self._options.auth and not has_users:
                access_warning.print_warning(access_warning.NO_USER)
        optional.warn_if_absent("icu")
        print_line(f"PSDB is ready: {uri}{suffix}")
        if self._options.sharedPort:
            shared = f"mongodb://{HOST}:{self._options.sharedPort}/?loadBalanced=true"
            print_line(f"All routers behind one port: {shared}{'&tls=true' * secure}")
        if self._options.grow and self._layout.of_role("router"):
            print_line(growth.NEXT_STEP)
        self._on_ready()
        if self._options.fork:
            _redirect_messages(self._layout.dbpath / _LOG_NAME)

    async def _grow(self, shards: int) -> list[str]:
        """Add shards until there are `shards`, and return the report of `psdb scale`.

        The layout is stored first. After a crash, the next start then completes the work, and
        after a failure the next request does.
        """
        removed = await self._bootstrap().unregistered_shards() - set(self._joining)
        layout = self._layout.with_shards(shards, self._reserve_port, len(removed))
        layout.write(real_world().secrets)
        known = self._layout.replica_sets()
        self._joining += [name for name in layout.replica_sets() if name not in known]
        self._layout = layout
        _create_logs(layout)
        self._start("shardsvr")
        await self._bootstrap().add_shards(self._joining)
        added, self._joining = self._joining, []
        self._member_names[:] = layout.member_names
        roster.record(RealDisk(durable=False), layout.dbpath, self._member_names)
        advice = (
            f"The cluster has {shards} shards. Its next start needs `psdb up {layout.flags}` or no "
            "topology flags, with the same --dbpath and other flags."
        )
        return [*(f"Added the shard {layout.set_address(name)}" for name in added), advice]

    def _reserve_port(self, taken: list[int]) -> int:
        """Reserve the next port after `--port`, or any port if another program uses that one."""
        first = self._options.port
        return self._ports.reserve_first([next_port(first, taken)] if first else [])

    def _on_signal(self) -> None:
        """Begin a clean shutdown. A second signal kills the servers."""
        self._signals += 1
        self._stopping.set()
        if self._signals > 1:
            for child in self._running.values():
                child.kill()

    def _rotate_logs(self) -> None:
        for child in self._running.values():
            child.rotate_log()

    # -- one process ----------------------------------------------------------------------------

    async def _monitor(self, process: Process) -> None:
        """Run a server, restarting it until the cluster stops."""
        loop = asyncio.get_running_loop()
        backoff, is_first = BACKOFF_SECONDS, True
        while not self._stopping.is_set():
            started = loop.time()
            code = await self._run(process, is_first=is_first)
            is_first = False
            if self._stopping.is_set():
                return
            if code in _FATAL_EXIT_CODES and not self._ready:
                print_error(f"{process.name} cannot start: {_last_line(self._layout.log(process))}")
                if code == EXIT_CANNOT_LISTEN:
                    print_error("the cluster keeps its ports; --port applies only to new servers")
                self._code = code
                self._stopping.set()
                return
            backoff = BACKOFF_SECONDS if loop.time() - started > STABLE_SECONDS else backoff
            print_error(
                f"{process.name} exited ({_reason(code)}); restarting it in {backoff:g} s; "
                f"see {self._layout.log(process)}"
            )
            await asyncio.sleep(backoff)
            backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)

    async def _run(self, process: Process, *, is_first: bool) -> int:
        """Run a process once; return its exit code."""
        arguments = command_line(self._options, self._layout, process)
        child = await self._fork_server.spawn(process.name, arguments, self._layout.log(process))
        self._running[process.name] = child
        if is_first:  # the fork server reports no progress while it imports; a restart is none
            self._patience.renew()
        if self._stopping.is_set():
            child.terminate()
        try:
            return await child.wait()
        finally:
            self._running.pop(process.name, None)

    # -- shutdown --------------------------------------------------------------------------------

    async def _stop(self) -> None:
        """Stop the routers first, so that no new requests arrive, then all members."""
        self._stopping.set()
        await self._terminate(self._layout.of_role("router"))
        await self._terminate(list(self._layout.processes))
        for monitor in self._monitors.values():
            monitor.cancel()
        await asyncio.gather(*self._monitors.values(), return_exceptions=True)

    async def _terminate(self, processes: list[Process]) -> None:
        children = {one: self._running[one.name] for one in processes if one.name in self._running}
        await asyncio.gather(*(self._end(child, process) for process, child in children.items()))

    async def _end(self, child: Child, process: Process) -> None:
        """Stop a server, and kill it if its shutdown makes no progress."""
        patience = Patience([self._layout.log(process)], STOP_SECONDS_MAX, "stopping")
        child.terminate()
        while not patience.has_run_out():
            with suppress(TimeoutError):
                async with asyncio.timeout(INTERVAL_SECONDS):
                    await child.wait()
                    return
        print_error(f"{process.name} makes no progress in its shutdown; killing it")
        child.kill()
        await child.wait()


def _last_line(log: Path) -> str:
    lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
    return lines[-1] if lines else f"its log {log} is empty"


def _reason(code: int) -> str:
    if code < 0:
        return f"signal {signal.Signals(-code).name}"
    return f"exit code {code}"
