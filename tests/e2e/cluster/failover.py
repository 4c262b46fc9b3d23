"""Fault injection on a replica set under a write load, and the checks of the results.

Each writer inserts documents with its own ids and increments a counter document, using retryable
writes and a socket timeout. Every acknowledged insert must exist, and each counter must match its
acknowledged increments: a lower value means a lost write, a higher one a duplicate. A failed write
may or may not have taken effect, and writes may fail only when all members restart.
"""

from __future__ import annotations

import itertools
import signal
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from pymongo.errors import AutoReconnect, PyMongoError

from e2e.cluster.up import Client, Cluster
from support.waiting import wait_until

WRITERS = 8
SOCKET_MS = 2000
STOP_SECONDS = 10.0
PROBE_MS = 500
DATABASE = "failover"


@dataclass
class Round:
    """One fault and the resulting unavailability for new operations, in seconds."""

    kind: str
    unavailable: float
    client_errors: list[str] = field(default_factory=list)


@dataclass
class Written:
    """One writer's record of its writes."""

    inserted: list[int] = field(default_factory=list)
    unsure_inserts: list[int] = field(default_factory=list)
    counted: int = 0
    unsure_counts: int = 0


class Workload:
    """Writers and a prober on one cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.written = [Written() for _ in range(WRITERS)]
        self.errors: list[str] = []
        self.probes: list[float] = []
        self._clients: list[Client] = []
        self._ending = threading.Event()
        self._threads = [
            *(threading.Thread(target=self._write, args=(number,)) for number in range(WRITERS)),
            threading.Thread(target=self._probe),
        ]

    def start(self) -> None:
        """Let the writers begin."""
        client = self.cluster.client()
        client[DATABASE].counters.insert_many([{"_id": n, "n": 0} for n in range(WRITERS)])
        for thread in self._threads:
            thread.start()

    def end(self) -> None:
        """Wait for each writer to finish its current operation."""
        self._ending.set()
        for thread in self._threads:
            thread.join(60)
            assert not thread.is_alive(), "a writer hangs"

    def _write(self, number: int) -> None:
        mine = self.written[number]
        client = self.cluster.client(socketTimeoutMS=SOCKET_MS, serverSelectionTimeoutMS=20_000)
        self._clients.append(client)
        database = client[DATABASE]
        turn = 0
        while not self._ending.is_set():
            turn += 1
            try:
                database.inserts.insert_one({"_id": number * 10_000_000 + turn})
                mine.inserted.append(turn)
            except PyMongoError as error:
                mine.unsure_inserts.append(turn)
                self.errors.append(f"insert: {error!r}")
            try:
                database.counters.update_one({"_id": number}, {"$inc": {"n": 1}})
                mine.counted += 1
            except PyMongoError as error:
                mine.unsure_counts += 1
                self.errors.append(f"count: {error!r}")
            time.sleep(0.01)

    def _probe(self) -> None:
        """Record the completion times of a continuous series of short operations."""
        client = self.cluster.client(socketTimeoutMS=PROBE_MS, serverSelectionTimeoutMS=20_000)
        self._clients.append(client)
        while not self._ending.is_set():
            try:
                client[DATABASE].probes.insert_one({})
            except AutoReconnect:
                continue
            self.probes.append(time.monotonic())
            time.sleep(0.01)

    def knows(self, members: list[str]) -> bool:
        """Return whether every client is monitoring every member.

        A driver polls a member that was down only every 10 s. Until then it misses that member's
        election and sends its retry to the frozen primary again.
        """
        return all(
            len(client.topology_description.readable_servers) == len(members)
            for client in self._clients
        )

    def longest_gap(self, start: float, end: float) -> float:
        """Return the longest time without a successful probe between two moments."""
        moments = [start, *(one for one in self.probes if start < one < end), end]
        return max(later - earlier for earlier, later in itertools.pairwise(moments))

    def check(self) -> None:
        """Compare the replica set's data with the acknowledged writes."""
        database = self.cluster.client()[DATABASE]
        stored = {row["_id"] for row in database.inserts.find({}, {"_id": 1})}
        for number, mine in enumerate(self.written):
            base = number * 10_000_000
            lost = [turn for turn in mine.inserted if base + turn not in stored]
            assert not lost, f"writer {number}: acknowledged inserts are gone: {lost[:10]}"
            counter = database.counters.find_one({"_id": number})
            assert counter is not None
            least, most = mine.counted, mine.counted + mine.unsure_counts
            assert least <= counter["n"] <= most, (
                f"writer {number}: the counter is at {counter['n']}, not in [{least}, {most}]"
            )
        known = {
            number * 10_000_000 + turn
            for number, mine in enumerate(self.written)
            for turn in (*mine.inserted, *mine.unsure_inserts)
        }
        assert stored <= known


def kill_primary(cluster: Cluster, members: list[str]) -> None:
    """Kill the primary's process."""
    cluster.signal(cluster.wait_for_primary(members), signal.SIGKILL)


def stop_primary(cluster: Cluster, members: list[str]) -> None:
    """Freeze the primary's process for some time."""
    address = cluster.wait_for_primary(members)
    cluster.signal(address, signal.SIGSTOP)
    threading.Timer(STOP_SECONDS, lambda: cluster.signal(address, signal.SIGCONT)).start()


def step_down(cluster: Cluster, members: list[str]) -> None:
    """Make the primary transfer leadership."""
    cluster.direct(cluster.wait_for_primary(members)).admin.command("replSetStepDown", 10)


def restart_all(cluster: Cluster, members: list[str]) -> None:
    """Kill all members simultaneously. The supervisor restarts them."""
    for address in members:
        cluster.signal(address, signal.SIGKILL)


FAULTS: dict[str, Callable[[Cluster, list[str]], None]] = {
    "kill -9 of the primary": kill_primary,
    "SIGSTOP of the primary": stop_primary,
    "replSetStepDown": step_down,
    "kill -9 of all members": restart_all,
}
EXCUSED = "kill -9 of all members"


def play(cluster: Cluster, members: list[str], kinds: list[str]) -> list[Round]:
    """Run rounds of faults under the workload; check everything at the end."""
    work = Workload(cluster)
    work.start()
    rounds = []
    try:
        for kind in kinds:
            wait_until(lambda: cluster.all_serve(members), "all members serve")
            _settle(work)
            if FAULTS[kind] is stop_primary:
                wait_until(lambda: work.knows(members), "the clients know all members")
            wait_until(lambda: _is_quiet(cluster, members), "no news of the topology")
            before = len(work.errors)
            start = time.monotonic()
            FAULTS[kind](cluster, members)
            if kind == "SIGSTOP of the primary":
                time.sleep(STOP_SECONDS + 1)
            wait_until(lambda: cluster.all_serve(members), "all members serve again")
            _settle(work)
            rounds.append(
                Round(kind, work.longest_gap(start, time.monotonic()), work.errors[before:])
            )
    finally:
        work.end()
    work.check()
    wait_until(lambda: cluster.same_data(members, DATABASE), "equal data")
    for one in rounds:
        if one.kind != EXCUSED:
            assert not one.client_errors, f"{one.kind}: {one.client_errors[:3]}"
    return rounds


def _settle(work: Workload) -> None:
    """Wait for some successful probes in a row."""
    count = len(work.probes)
    wait_until(lambda: len(work.probes) >= count + 10, "probes succeed")


def _is_quiet(cluster: Cluster, members: list[str]) -> bool:
    """Return whether the clients have seen no topology change for a short time.

    A driver may read a primary's last `hello` reply after it has detected that primary's death. It
    then selects the dead member again and wastes its single retry on it.
    """
    before = _counters(cluster, members)
    time.sleep(0.3)
    return _counters(cluster, members) == before


def _counters(cluster: Cluster, members: list[str]) -> list[int]:
    found = []
    for address in members:
        with cluster.direct(address) as client:
            found.append(client.admin.command("hello")["topologyVersion"]["counter"])
    return found


def summary(rounds: list[Round]) -> dict[str, Any]:
    """Return median and longest unavailability, and all of them by kind."""
    times = sorted(one.unavailable for one in rounds if one.kind != EXCUSED)
    return {
        "median": times[len(times) // 2],
        "longest": times[-1],
        "by kind": {
            kind: [round(one.unavailable, 3) for one in rounds if one.kind == kind]
            for kind in FAULTS
        },
    }
