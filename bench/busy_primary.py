"""Checks that a CPU-starved replica set keeps its primary, and that a lost one is replaced quickly.

    python bench/busy_primary.py [--writes 10] [--share 0.143] [--failovers 10]

Three members, each limited to `--share` of a core, receive `--writes` nested documents of 15.7 MB
and as many transactions of 48 MB. Then, without the limit, the primary is killed and frozen
`--failovers` times each. The exit code is 1 if the writes caused an election, or if the median
failover after `kill -9` took a second or more.
"""

from __future__ import annotations

import argparse
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from pymongo.errors import PyMongoError

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

from e2e.cluster.throttling import nested_document, terms, throttled, write_transaction  # noqa: E402
from e2e.cluster.up import Cluster, signal_process  # noqa: E402
from support.waiting import wait_until  # noqa: E402

SET = "busy"


def elections_during_writes(cluster: Cluster, count: int, share: float) -> int:
    """Send the large writes to throttled members; return the number of elections and errors."""
    addresses, client = cluster.addresses(SET), cluster.client(retryWrites=False, w=3)
    document = nested_document()
    writes: dict[str, Callable[[], object]] = {
        "15.7 MB document": lambda: client.busy.documents.insert_one(document),
        "48 MB transaction": lambda: write_transaction(client),
    }
    client.busy.transactions.insert_one({})
    before, errors = max(terms(cluster, addresses)), 0
    pid = cluster.pids()["{}:{}".format(*client.primary)]
    with throttled(cluster.tree()[1:], share):
        for name, write in writes.items():
            for _ in range(count):
                began, used, outcome = time.monotonic(), _cpu_seconds(pid), "ok"
                try:
                    write()
                except PyMongoError as error:
                    errors, outcome = errors + 1, str(error)[:80]
                seconds, used = time.monotonic() - began, _cpu_seconds(pid) - used
                print(f"{name}: {seconds:.1f} s, primary's CPU {used:.1f} s, {outcome}", flush=True)
    elections = max(terms(cluster, addresses)) - before
    loads = [cluster.direct(one).admin.command("serverStatus")["load"] for one in addresses]
    stalls = [load["longestStallMillis"] for load in loads]
    print(f"{elections} elections, {errors} errors; the members' longest stalls in ms: {stalls}")
    return elections + errors


def _cpu_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)  # what clock_getcpuclockid(3) returns


def failover_seconds(cluster: Cluster, number: signal.Signals) -> float:
    """Signal the primary, and return the time until another member accepts a write."""
    addresses = cluster.addresses(SET)
    wait_until(lambda: _all_serve(cluster, addresses), "the set is healthy", seconds=120)
    primary = cluster.primary(addresses)
    assert primary is not None
    others = [cluster.direct(address) for address in addresses if address != primary]
    pid = cluster.pids()[primary]

    def write() -> bool:
        for client in others:
            if client.admin.command("hello")["isWritablePrimary"]:
                return client.busy.probes.insert_one({}).acknowledged
        return False

    write()
    began = time.monotonic()
    signal_process(pid, number)
    wait_until(write, "another member is primary")
    seconds = time.monotonic() - began
    signal_process(pid, signal.SIGCONT)
    return seconds


def _all_serve(cluster: Cluster, addresses: list[str]) -> bool:
    try:
        return cluster.all_serve(addresses)
    except PyMongoError:
        return False


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--writes", type=int, default=10, help="large writes of each kind")
    parser.add_argument("--share", type=float, default=1 / 7, help="each member's share of a core")
    parser.add_argument("--failovers", type=int, default=10, help="failovers of each kind")
    options = parser.parse_args()
    flags, failed = ("--replset", SET, "--replicas", "3"), False
    with tempfile.TemporaryDirectory() as directory:
        if options.writes:
            with Cluster(Path(directory) / "writes", *flags) as cluster:
                failed = elections_during_writes(cluster, options.writes, options.share) > 0
        if options.failovers:
            with Cluster(Path(directory) / "failovers", *flags) as cluster:
                for number in (signal.SIGKILL, signal.SIGSTOP):
                    times = [failover_seconds(cluster, number) for _ in range(options.failovers)]
                    median = statistics.median(times)
                    print(f"failover after {number.name}: {median:.2f} s, at most {max(times):.2f}")
                    failed |= number is signal.SIGKILL and median >= 1
    return int(failed)


if __name__ == "__main__":
    raise SystemExit(main())
