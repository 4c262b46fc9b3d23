"""The embedded server: `psdb up` with an owner's credential, for as long as it has leases.

A server that a tool or a read-only client has started runs on an `OverlayDisk`, and publishes its
endpoint in a runtime directory. It commits the overlay before a client's first write, or when an
application opens the directory. The process stays the same, so cursors and transactions continue.

Other processes can replace the files meanwhile, so the server validates them before each lease. If
they have changed, it removes its runtime directory, and the new client starts another server.
"""

from __future__ import annotations

import asyncio
import errno
import os
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

from psdb.directory.data_directory import DirectoryError
from psdb.embedded import directory as files
from psdb.embedded import runtime_directory
from psdb.embedded.leases import Leases
from psdb.embedded.opening import Opening, for_application, for_reader
from psdb.launch.options.parsing import as_document, parse
from psdb.launch.serve import serve
from psdb.terminal.messages import print_error
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import FLAG
from psdb_server.auth.accounts import Name
from psdb_server.auth.ephemeral import WithEphemeralUser
from psdb_server.node import Node
from psdb_store.errors import is_disk_full
from psdb_store.files import derived
from psdb_store.files.durable import replace_file
from psdb_world.files.file_lock import FileLock, lock_file
from psdb_world.logs.log_writer import Output
from psdb_world.real import RealDisk

_SECRET_BYTES: Final = 32
_EXPIRY: Final = "ttlMonitorEnabled"
"""On only while an application holds a lease: a tool may be reading an old copy of the data."""
_ROLES: Final = [Name("admin", "root")]
_OWNER: Final = Name(files.USER_DATABASE, files.USER)
_READER: Final = Name(files.USER_DATABASE, files.READER)


def run(
    directory: Path, runtime: Path, lock: FileLock, version: str, flags: list[str]
) -> int | None:
    """Serve a directory, and return the exit code, or None if the directory is refused.

    This process holds the `lock` in `runtime`.
    """
    is_reader = files.TOOL in flags
    with ExitStack() as stack:
        try:
            opening = stack.enter_context(
                for_reader(directory, may_be_new=files.EXISTING not in flags)
                if is_reader
                else for_application(directory)
            )
            log = Output.to_file(_new_log(runtime))
        except (DirectoryError, MongoError, OSError, ValueError) as error:
            is_served = is_reader and getattr(error, "code", None) == Code.DB_PATH_IN_USE
            advice = "a server is running on it; give its address instead"
            print_error(advice if is_served else str(error))
            return None
        arguments = ["shardsvr", "--unsharded"] if opening.is_standalone else ["up"]
        arguments += [f"--dbpath={opening.dbpath}", f"--logpath={runtime / files.LOG}"]
        arguments += ["--port=0", f"--bind_ip={files.HOST}", "--quiet", "--auth"]
        arguments += ["--setParameter", "enableLocalhostAuthBypass=false", FLAG, version]
        if files.TEMPORARY in flags:  # the data does not outlive the process
            arguments += ["--durability", "none"]
        if is_reader:
            arguments += ["--setParameter", f"{_EXPIRY}=false"]
        options = parse(arguments)
        options.detached, options.oplog_end = opening.detached, opening.oplog_end
        host = _Host(directory, opening, {runtime: lock}, log)
        document = as_document(options, arguments)
        return serve(options, document, host.run, is_checked=True, disk=opening.disk, output=log)


class _Host:
    """Admits the owner of a directory to its running server.

    Args:
        locks: The locks that this process holds, by the directories that receive its endpoint.
    """

    def __init__(
        self, directory: Path, opening: Opening, locks: dict[Path, FileLock], log: Output
    ) -> None:
        self._directory, self._opening, self._locks, self._log = directory, opening, locks, log
        self._endpoint: files.Endpoint

    async def run(self, front: Node, port: int, stopped: asyncio.Event) -> None:
        """Grant leases, and return when the server should stop."""
        secrets, opening, (runtime,) = front.world.secrets, self._opening, self._locks
        password, reader_password, request, tool_request, reply = (
            secrets(_SECRET_BYTES).hex() for _ in range(5)
        )
        for name, secret in ((_OWNER, password), (_READER, reader_password)):
            front.accounts = WithEphemeralUser(front.accounts, name, secret, secrets, _ROLES)
        front.before_change = self._before_change
        on_use, may_grant = partial(self._on_use, front), partial(self._may_grant, runtime)
        leases = Leases(request, tool_request, reply, stopped.set, on_use, may_grant)
        self._endpoint = files.Endpoint(
            os.getpid(), port, password, leases.port, request, reply,
            str(front.parameters.version), tool_request, reader_password,
            opening.is_writable, opening.is_outdated, list(dict.fromkeys(opening.warnings)),
        )  # fmt: skip
        try:
            self._publish(runtime)
        except OSError as error:
            print_error(f"cannot write {runtime / files.ENDPOINT}: {error.strerror}")
            return
        granting = asyncio.create_task(leases.serve())
        with suppress(OSError):  # the parent has exited
            os.write(1, files.READY)
        _redirect_output(runtime / files.LOG)
        await stopped.wait()
        for directory, lock in self._locks.items():
            with suppress(OSError):
                lock.check()  # otherwise the file is that of another server
                (directory / files.ENDPOINT).unlink()
        granting.cancel()

    def _publish(self, directory: Path) -> None:
        path = (directory / files.ENDPOINT).as_posix()
        replace_file(RealDisk(durable=False), path, self._endpoint.encode())

    def _may_grant(self, runtime: Path) -> bool:
        """Return whether the files are still this server's. If not, give way to a new server."""
        try:
            if self._opening.disk is not None:
                self._opening.disk.validate(partial(_is_derived, self._directory))
        except OSError:
            if self._locks[runtime].is_current:
                runtime_directory.remove(runtime)
            if (lock := self._locks.pop(self._directory, None)) is not None:
                lock()
            return False
        return True

    def _on_use(self, front: Node, is_used: bool) -> None:
        if is_used:
            self._before_change(_OWNER)
        front.parameters.set(_EXPIRY, is_used)

    def _before_change(self, user: Name) -> None:
        """Make the directory writable, or raise the reason why it is not."""
        directory, disk = self._directory, self._opening.disk
        if user == _READER or not self._opening.is_writable:
            raise MongoError(Code.ILLEGAL_OPERATION, f"{directory} is opened read-only")
        if disk is None or not disk.is_read_only:
            return
        try:
            disk.commit(partial(_is_derived, directory))
        except BlockingIOError:
            reason = f"{directory} cannot be changed while another process is reading it"
            raise MongoError(Code.DB_PATH_IN_USE, reason) from None
        except OSError as error:
            code = Code.OUT_OF_DISK_SPACE if is_disk_full(error) else Code.FILE_STREAM_FAILED
            advice = "Open" if error.errno == errno.ESTALE else "Correct that, and open"
            reason = f"{directory} cannot be changed: {error}. {advice} it again"
            raise MongoError(code, reason) from None
        with suppress(OSError):  # clients then still find the runtime directory
            self._move_to_data_directory()

    def _move_to_data_directory(self) -> None:
        directory = self._directory
        self._endpoint = self._endpoint._replace(is_outdated=False)
        self._locks[directory] = lock_file(str(directory / files.LOCK))
        for published in self._locks:
            self._publish(published)
        self._log.move(_new_log(directory))
        _redirect_output(directory / files.LOG)


def _is_derived(directory: Path, path: str) -> bool:
    """Return whether a file is below `derived`, and not in a database of that name."""
    parts = Path(path).parts[len(directory.parts) :][:2]
    return derived.DIRECTORY in parts and "data" not in parts


def _new_log(directory: Path) -> str:
    with suppress(OSError):
        (directory / files.LOG).replace(directory / files.PREVIOUS_LOG)
    RealDisk().open(str(directory / files.LOG)).close()  # which follows no symbolic link
    return str(directory / files.LOG)


def _redirect_output(log: Path) -> None:
    with log.open("ab") as file:
        for descriptor in (1, 2):
            os.dup2(file.fileno(), descriptor)
