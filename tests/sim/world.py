"""The simulated `World` of one machine: clock, randomness, disk, network and log."""

from __future__ import annotations

import random
from collections import deque
from dataclasses import dataclass
from typing import Any

from psdb_world.log import make_logger
from psdb_world.ports import Random, World
from sim.loop import OWNER, WORLD_OUTSIDE, SimLoop, SimulationError
from sim.network import Fabric
from support.simdisk import SimDisk

EPOCH_MS = 1_700_000_000_000
LINES_KEPT = 1024


@dataclass
class SimClock:
    """A skewed wall clock, and the loop's monotonic time.

    Attributes:
        skew_ms: The error of the wall clock. It may be changed at any time.
        drift: The additional error per second, in seconds.
    """

    loop: SimLoop
    skew_ms: int = 0
    drift: float = 0.0

    def now_ms(self) -> int:
        return EPOCH_MS + int(self.loop.time() * (1 + self.drift) * 1000) + self.skew_ms

    def monotonic(self) -> float:
        return self.loop.time()


class UnexpectedLogLine(SimulationError):
    """A machine logged an error that no injected fault explains."""


class SimLog:
    """Keeps the last log lines in memory. An unexpected error line fails the run.

    Args:
        loop: Notified of an unexpected error.
        name: The machine's name.

    Attributes:
        logger: The log of the machine's world.
        expected: Ids of lines of severity `E` or `F` that the injected faults explain.
    """

    def __init__(self, loop: SimLoop, name: str) -> None:
        self.logger = make_logger(self)
        self._loop = loop
        self._name = name
        self.expected: frozenset[int] = frozenset()
        self.lines: deque[str] = deque(maxlen=LINES_KEPT)
        self._warnings: deque[str] = deque(maxlen=LINES_KEPT)

    def is_enabled(self, component: str, level: int) -> bool:
        return False

    def set_verbosity(self, component: str, level: int) -> None:
        pass

    def msg(self, *, severity: str, component: str, event: str, **attr: Any) -> None:
        id_ = attr.pop("id")
        line = f"{self._loop.time():.6f} {self._name} {severity} {component} {id_} {event} {attr}"
        self.lines.append(line)
        if severity == "W":
            self._warnings.append(line)
        if severity in {"E", "F"} and id_ not in self.expected and not _is_dead():
            self._loop.fail(UnexpectedLogLine(line))

    def recent(self) -> list[str]:
        return list(self.lines)

    def warnings(self) -> list[str]:
        return list(self._warnings)


def _is_dead() -> bool:
    owner = OWNER.get()
    return owner is not WORLD_OUTSIDE and owner.dead


class SimMachine:
    """The state of a machine that survives a power failure: name, disk, clock skew and log.

    Attributes:
        disk: The disk that the next incarnation starts from.
        starts: The number of times that it was started.
        keys: The cluster's keys for internal authentication. Every fourth seed has one.
    """

    def __init__(self, loop: SimLoop, fabric: Fabric, name: str, seed: int) -> None:
        self.loop = loop
        self.fabric = fabric
        self.keys = (b"the key of this cluster",) if seed % 4 == 3 else ()
        self.name = name
        self.random = random.Random(f"machine {name} {seed}")
        self.clock = SimClock(loop)
        self.log = SimLog(loop, name)
        self.disk = SimDisk(self.random.getrandbits(32))
        self.starts = 0

    def world(self) -> World:
        """Return the world of the next incarnation, with new random numbers and the same disk."""
        self.starts += 1
        numbers = Random(self.random.getrandbits(64), self.clock)
        network = self.fabric.network(self.name)
        nonces = random.Random(f"secrets of {self.name}, life {self.starts}")
        return World(
            self.clock,
            numbers,
            self.disk,
            network,
            self.log.logger,
            secrets=nonces.randbytes,
            cluster_keys=self.keys,
        )
