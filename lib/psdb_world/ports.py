"""The interfaces (ports) to the environment: clock, randomness, disk, network and logging.

A server receives all of them as one `World` and has no other access to the operating system.
`psdb_world.real` has the real implementations, and the deterministic simulator has its own. Timers
are asyncio's, so the simulator also replaces the event loop. Threads exist only behind these
interfaces.

The contract of `Disk`: written data is not durable until `fdatasync` on the file has returned, and
a directory entry is not durable until `fsync_dir` on its directory has returned.
"""

from __future__ import annotations

import random
import uuid
from collections.abc import Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Protocol

from bson.objectid import ObjectId
from msgspec import Struct, field

from psdb_world.background import TaskStatistics
from psdb_world.network.keepalive import SILENT_SECONDS_MAX

if TYPE_CHECKING:
    import asyncio
    from contextlib import AbstractContextManager

    from psdb_base.limits import SpillSizes
    from psdb_world.log import Logger
    from psdb_world.network.resolver import Resolver
    from psdb_world.network.tls import Tls
    from psdb_world.testing.application_clock import ApplicationClock
    from psdb_world.testing.faults import Faults


class Clock(Protocol):
    """Wall and monotonic time."""

    def now_ms(self) -> int:
        """Wall time in milliseconds since 1970."""
        ...

    def monotonic(self) -> float:
        """Monotonic time in seconds since an arbitrary origin."""
        ...


def as_version_4(data: bytes) -> bytes:
    """Return 16 bytes with the version and variant bits of a random UUID."""
    return uuid.UUID(bytes=data, version=4).bytes


class Random:
    """A server's only source of randomness. With `seed=None` it is seeded by the system."""

    def __init__(self, seed: int | None, clock: Clock) -> None:
        self._random = random.Random(seed)  # noqa: S311 -- identifiers, not secrets
        self._clock = clock
        self._process = self._random.randbytes(5)
        self._counter = self._random.getrandbits(24)

    def object_id(self) -> ObjectId:
        """Return a new ObjectId: seconds, a per-process value and a counter."""
        self._counter = (self._counter + 1) & 0xFFFFFF
        seconds = (self._clock.now_ms() // 1000) & 0xFFFFFFFF
        raw = seconds.to_bytes(4, "big") + self._process + self._counter.to_bytes(3, "big")
        return ObjectId(raw)

    @property
    def machine_id(self) -> int:
        """The first four bytes of the per-process value of ObjectIds."""
        return int.from_bytes(self._process[:4], "little")

    def renew_machine_id(self) -> None:
        self._process = self._random.randbytes(5)

    def uuid(self) -> bytes:
        """Return the 16 bytes of a version 4 UUID."""
        return as_version_4(self._random.randbytes(16))

    def random(self) -> float:
        """Return a float in [0, 1)."""
        return self._random.random()

    def below(self, stop: int) -> int:
        """Return an integer in [0, stop)."""
        return self._random.randrange(stop)

    def cursor_id(self) -> int:
        """Return a positive integer that fits in an int64."""
        return self._random.getrandbits(62) + 1


class SyncError(OSError):
    """A sync has failed, so earlier writes may be lost. No retry can show that they are not."""

    @classmethod
    def of(cls, error: OSError, path: str) -> SyncError:
        return cls(error.errno, error.strerror, path)


class DiskFile(Protocol):
    """An open, append-only file."""

    def write(self, data: bytes) -> None:
        """Append all of `data`. Raises OSError if the disk is full or failing.

        Part of the data may then have been written, which `truncate` removes.
        """
        ...

    def pad(self, size_bytes: int) -> None:
        """Preallocate the file with spaces up to this size, or as far as free space allows.

        Later writes overwrite the padding, so their syncs need not update the file size. `truncate`
        removes it.
        """
        ...

    def fdatasync(self) -> None:
        """Make the written data durable. After a SyncError the file cannot be written again."""
        ...

    def truncate(self, size_bytes: int) -> None: ...

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Read at most `size_bytes` from `offset`."""
        ...

    def size(self) -> int:
        """Return the size in bytes, including unsynced data."""
        ...

    def close(self) -> None:
        """Close without syncing."""
        ...


class Disk(Protocol):
    """A file system. Its methods may block, so run slow ones through `submit`."""

    def open(self, path: str) -> DiskFile:
        """Open a file for reading and appending, creating it if necessary."""
        ...

    def open_temporary(self) -> DiskFile:
        """Open an empty, anonymous temporary file.

        Its space is freed when it is closed or the process exits.
        """
        ...

    def temporary_space(self) -> int:
        """Return the free bytes for temporary files, or 0 if none should be opened at present."""
        ...

    def read(self, path: str) -> bytes:
        """Return a file's contents. Raises FileNotFoundError if it does not exist."""
        ...

    def exists(self, path: str) -> bool:
        """Return whether a file or directory exists."""
        ...

    def is_link(self, path: str) -> bool:
        """Return whether the last component of a path is a symbolic link."""
        ...

    def modified(self, path: str) -> int:
        """Return a number that is greater for a file that was written later; 0 if it is unknown."""
        ...

    def list(self, path: str) -> list[str]:
        """Return a directory's sorted entries; empty if `path` is missing or is a file."""
        ...

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents with mode 0700."""
        ...

    def remove(self, path: str) -> None: ...

    def remove_dir(self, path: str) -> None:
        """Remove an empty directory."""
        ...

    def rename(self, source: str, target: str) -> None:
        """Atomically replace `target` with `source`. Durable only after `fsync_dir`."""
        ...

    def fsync_dir(self, path: str) -> None:
        """Make a directory's entries durable. Raises SyncError."""
        ...

    def refresh(self, path: str) -> None:
        """Sync a file and drop its cached pages, so that the next read comes from the device.

        After another process's sync has failed, the page cache may hold data that the device lacks,
        and a further sync reports success.
        """
        ...

    def evict(self, path: str) -> None:
        """Drop the unmodified cached pages of a file, if it exists and the system can do that."""
        ...

    def space(self, path: str) -> tuple[int, int]:
        """Return the used and total bytes of the file system that holds `path`."""
        ...

    def lock(self, path: str) -> Callable[[], None]:
        """Lock a file and return the function that unlocks it. Raises BlockingIOError if held."""
        ...

    def submit[T](self, thread: str, work: Callable[[], T]) -> Awaitable[T]:
        """Run `work` on the named thread. Each thread runs its work in submission order."""
        ...

    @property
    def durable(self) -> bool:
        """Whether syncs are performed (`--durability`)."""
        ...

    @property
    def is_read_only(self) -> bool:
        """Whether no change reaches the real files. The server then leaves out its maintenance."""
        ...

    def syncs(self, thread: str) -> int:
        """Return how many syncs the named thread has finished, including those of running work."""
        ...

    def is_fast(self, thread: str) -> bool:
        """Return whether the named thread is idle and its recent disk operations were fast.

        If so, the caller may run a short operation inline with `run_inline`.
        """
        ...

    def run_inline[T](self, thread: str, work: Callable[[], T]) -> T | asyncio.Future[T]:
        """Run the named thread's `work` without yielding. Allowed only while `is_fast` is true.

        If the disk stalls, this returns a future, and the work continues as after `submit`.
        """
        ...


class Listener(Protocol):
    """A listening socket."""

    @property
    def port(self) -> int:
        """The port that was bound."""
        ...

    def close(self) -> None:
        """Stop accepting connections."""
        ...


class Network(Protocol):
    """TCP-like byte streams that use asyncio's transports and protocols."""

    resolver: Resolver

    async def listen(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], *, shared: bool = False
    ) -> Listener:
        """Accept connections on an address. Raises OSError if it cannot be bound.

        With `shared`, other processes may bind the same address, and the kernel distributes the
        connections.
        """
        ...

    async def connect(
        self,
        host: str,
        port: int,
        factory: Callable[[], asyncio.Protocol],
        *,
        silent_seconds: float = SILENT_SECONDS_MAX,
    ) -> asyncio.Protocol:
        """Connect to any address of a host and return the protocol. Raises OSError on failure.

        The connection fails if sent data stays unacknowledged for `silent_seconds`.
        """
        ...


class ScriptSlot(Protocol):
    """A thread that runs user JavaScript in a worker process, which can be killed at any time."""

    def submit[T](self, work: Callable[[], T]) -> Awaitable[T]:
        """Run `work` on the slot's thread."""
        ...

    def call(self, session: int, text: str, timeout_seconds: float, heap_bytes: int) -> str:
        """Send a request to the worker process and block until it replies.

        Args:
            session: Scripts in one session share globals; sessions are isolated from each other.
            text: The request, in the format described in `script_worker/prelude.js`.
            timeout_seconds: After this time the process is killed and TimeoutError is raised.
            heap_bytes: The memory limit for scripts.

        Raises OSError if the process exited.
        """
        ...

    def kill(self) -> None:
        """Kill the process, which aborts the running call. May be called from any thread."""
        ...


class ScriptHost(Protocol):
    """A pool of slots for running user JavaScript."""

    def session(self) -> int:
        """Allocate a unique script session id."""
        ...

    async def acquire(self) -> ScriptSlot:
        """Acquire a slot, waiting in arrival order if all are busy."""
        ...

    def release(self, slot: ScriptSlot) -> None:
        """Return a slot to the pool."""
        ...

    def here(self) -> ScriptSlot | None:
        """Return an idle slot, if any, for one short call on the event loop thread."""
        ...


class Liveness(Protocol):
    """Sends periodic heartbeats to other processes, however busy the event loop is."""

    def send(
        self,
        messages: dict[tuple[str, int], bytes],
        greeting: Callable[[], Generator[bytes, bytes, object]],
    ) -> None:
        """Set the messages to send from now on.

        Args:
            messages: For each address, a whole message that expects no reply.
            greeting: Creates a connection's handshake, which yields messages and receives replies.
        """
        ...

    def alive(self) -> None:
        """Record that the event loop is making progress. Sending stops if calls cease."""
        ...

    def close(self) -> None:
        """Stop sending."""
        ...


class Memory(Protocol):
    """Control of the process's memory allocator."""

    def trim(self) -> Awaitable[int]:
        """Return freed memory to the system if there is enough; the result is the bytes freed."""
        ...


class Stall(Struct, frozen=True):
    """A period in which the event loop served no other client.

    Attributes:
        cpu_ms: The CPU time that the loop's thread used.
        cause: The work that used most of it; see `StallMonitor.watching`.
        stack: The functions that this work was running at one moment, innermost first.
    """

    cpu_ms: int
    cause: object
    stack: list[str]


class StallMonitor(Protocol):
    """Detects event-loop stalls, and keeps their number and the longest duration."""

    count: int
    longest_ms: int

    def watching(
        self, seconds: float, current: Callable[[], object], report: Callable[[Stall], None]
    ) -> AbstractContextManager[None]:
        """Watch the running loop for the duration of a block, and report each stall after it ends.

        A stall is longer than `seconds`. `current` returns a hashable identity of the running work.
        It is called in that work's context, possibly in a signal handler, so it must not change any
        state.
        """
        ...


def _no_secrets(_size_bytes: int) -> bytes:
    raise RuntimeError("this World has no secure random source")


class World(Struct, frozen=True):
    """A server's entire interface to its environment."""

    clock: Clock
    random: Random
    disk: Disk
    network: Network
    log: Logger
    scripts: Callable[[], ScriptHost] | None = None
    """Returns the JavaScript host; None if scripts are unavailable."""
    liveness: Liveness | None = None
    """The heartbeat sender that is independent of the event loop, if any."""
    memory: Memory | None = None
    """None on platforms where freed memory cannot be returned explicitly."""
    secrets: Callable[[int], bytes] = _no_secrets
    """Returns cryptographically secure random bytes, for nonces and salts."""
    process_id: str = ""
    """Identifies this process to other servers; empty if it is unknown."""
    cluster_keys: tuple[bytes, ...] = ()
    """The shared secrets for internal authentication; see `psdb_wire.handshake`."""
    time_keys: tuple[bytes, ...] = ()
    """The keys that sign cluster times when authentication is enabled."""
    accepts_keyless_members: bool = False
    """Whether to accept cluster members that have no key yet (`--transitionToAuth`)."""
    tls: Tls | None = None
    """This server's TLS configuration; None if TLS is disabled."""
    faults: Faults | None = None
    """The fault injection controls for tests; None if disabled."""
    application_clock: ApplicationClock | None = None
    """The clock that tests control; None if applications see `clock`."""
    scan_report: DiskFile | None = None
    """The file in which collection scans are listed for tests; None if disabled."""
    connections_max: int = 1000
    """The maximum number of connections to each other server."""
    spill_sizes: SpillSizes | None = None
    """None unless the machine has little memory."""
    stalls: StallMonitor | None = None
    """None in the simulator and in a server that is embedded in another program."""
    task_statistics: TaskStatistics = field(default_factory=TaskStatistics)
    """The counts of the process's background tasks; see `psdb_world.background`."""

    def application_ms(self) -> int:
        """Return the time of `$$NOW`, `$currentDate` and TTL expiry."""
        return (self.application_clock or self.clock).now_ms()
