"""The performance page and the README's headline figures, generated from `bench/*.json`."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import comparison
from markup import join, table

ROOT: Final = Path(__file__).resolve().parents[2]
BEGIN: Final = "<!-- figures:begin"
END: Final = "<!-- figures:end -->"
Results = Mapping[str, Any]


def read(name: str) -> Any:
    """Return the results of a program in `bench/`."""
    return json.loads((ROOT / f"bench/{name}.json").read_text(encoding="utf-8"))


def page() -> str:
    results = read("versus")
    origin = (
        "`make docs` generates this page from the results of the programs in `bench/`. See also "
        "[Scaling](scale.md) and the [failover times](../internals/reliability.md#failover-time)."
    )
    machine = (
        f"The machine is a shared virtual machine ({results['machine']}), idle unless noted. Its "
        "speed can vary by a factor of two within minutes, so compare figures only within a table."
    )
    blocks = [
        "# Performance",
        origin,
        machine,
        *comparison.sections(results),
        *_bulk(read("bulk")),
        *_transactions(read("transactions")),
        *_footprint(read("footprint")),
        *_storage(read("storage")),
        *_memory(read("memory")),
        *_cores(read("cores")),
        *_catch_up(read("catch_up")),
        *_streams(read("streams")),
        *_copies(read("live_copies")),
        *_logins(read("logins")),
    ]
    return join(blocks)


def _bulk(results: Results) -> list[str]:
    rows = [[name, *(f"{us:.1f}" for us in row["PSDB"])] for name, row in results.items()]
    method = (
        "`bench/bulk.py` loads 30,000 documents with four fields. CPU time is the sum over all "
        "servers. The replication rows use three members; the migration and the hashed load use "
        "two shards."
    )
    heading = ("Load", "Elapsed µs per document", "CPU µs per document")
    return ["## Bulk loads", method, table(heading, rows)]


def _transactions(results: Results) -> list[str]:
    rows = [
        [
            name,
            f"{row['plain_us'] / 1000:.1f} ms",
            f"{row['transaction_us'] / 1000:.1f} ms",
            f"{row['ratio']:.1f}",
        ]
        for name, row in results.items()
        if "ratio" in row
    ]
    idle = results["open"]
    method = (
        "`bench/transactions.py` compares a plain insert with a transaction that inserts one "
        "document per shard. This is the median of seven runs; the two-shard ratio varies by ±0.3."
    )
    remarks = (
        f"With {idle['transactions']:,} open transactions of one insert each, a transaction uses "
        f"{idle['kib_each']:.0f} KiB and a plain insert takes {idle['beside_us'] / 1000:.1f} ms, "
        f"against {idle['before_us'] / 1000:.1f} ms without them."
    )
    latencies = table(("Participants", "Plain insert", "Transaction", "Ratio"), rows)
    return ["## Transactions", method, latencies, remarks]


def _footprint(results: Results) -> list[str]:
    rows = [[name, f"{value:,}"] for name, value in results["PSDB"].items()]
    method = (
        "`bench/footprint.py` loads one million documents with three fields into `psdb up`. Bytes "
        "are resident memory, with all documents cached."
    )
    return ["## Memory and startup time", method, table(("Measurement", "Value"), rows)]


def _storage(results: Results) -> list[str]:
    rows = []
    for name, row in results.items():
        if "documents" not in name:
            continue
        count, indexes = name.split(" documents", 1)
        rows.append(
            [
                f"{int(count):,}{indexes}",
                *(f"{row[step]['seconds']:.1f} s" for step in ("load", "start", "scan_again")),
                f"{row['look_up']['microseconds']:.0f} µs",
                f"{row['look_up_resident']['microseconds']:.0f} µs",
                f"{row['scan_again']['resident_mb']:.0f} MiB",
                f"{row['files']['data_mb']:.0f} MiB",
            ]
        )
    evicted = results["1000000 documents, no index"]["scan_again"]["cold_records"]
    method = (
        "`bench/storage.py` loads 200-byte documents into a server with a cache of "
        f"{results['cache_mb']} MB, restarts it, scans the collection and looks up documents by "
        f"`_id`. 100,000 documents fit in the cache. Of one million, {evicted:,} are not in memory "
        "after a scan."
    )
    heading = ("Documents", "Load", "Start", "Scan", "Lookup", "Cached lookup", "Memory", "Files")
    return ["## Data larger than the cache", method, table(heading, rows)]


def _memory(results: Results) -> list[str]:
    memory, pauses = results["memory"], results["collections"]
    rounds = memory["rounds"]
    rows = [
        ["Memory at startup", f"{memory['start']} MiB"],
        *([f"After round {number}", f"{rounds[number - 1]} MiB"] for number in (1, 4)),
        [f"Maximum after rounds 5 to {len(rounds)}", f"{max(rounds[4:])} MiB"],
        ["One minute later", f"{memory['rest']} MiB"],
        [
            f"Longest GC pause while loading {pauses['documents']:,} documents",
            f"{pauses['loading_ms']:.0f} ms",
        ],
        ["Longest GC pause while reading and updating them", f"{pauses['using_ms']:.0f} ms"],
    ]
    method = (
        f"In each round of `bench/memory.py`, four clients send {memory['megabytes']:.0f} MB "
        "commands to `psdb up`, some of which fail. They leave cursors open and drop their data. "
        "Garbage collector (GC) pauses are CPU time."
    )
    return ["## Memory after large commands", method, table(("Measurement", "Value"), rows)]


def _cores(results: Results) -> list[str]:
    rows = [
        [name, f"{one:,}", f"{two:,}", f"{two / one:.1f}"] for name, (one, two) in results.items()
    ]
    method = (
        "`bench/cores.py` measures the requests per second of 16 threads. It compares reading from "
        "the primary with `readPreference=nearest` on two members, and one router with the shared "
        "port of two. Clients and servers share two cores, so small requests gain nothing."
    )
    heading = ("Workload", "One process", "Two processes", "Ratio")
    return ["## A second process", method, table(heading, rows)]


def _catch_up(results: Results) -> list[str]:
    rows = []
    for name, row in results.items():
        writes, stalls = row["writes_per_second"], row["longest_stall"]
        rows.append(
            [
                name,
                f"{row['seconds']:.0f} s",
                f"{writes['before']} → {writes['during']}",
                f"{stalls['before']['cpu_ms']:.0f} → {stalls['during']['cpu_ms']:.0f} ms",
            ]
        )
    megabytes = max(row["megabytes"] for row in results.values())
    method = (
        f"In `bench/catch_up.py`, a secondary that is {megabytes} MB behind rejoins while eight "
        "clients write. A stall is the CPU time of one iteration of the primary's event loop. The "
        "machine was busy."
    )
    heading = ("Source", "Duration", "Writes per second, before → during", "Longest stall")
    return ["## Secondary catch-up", method, table(heading, rows)]


def _streams(results: Results) -> list[str]:
    rows = [
        [f"{int(count):,}", f"{row['median_ms']:.1f} ms", f"{row['p99_ms']:.1f} ms"]
        for count, row in results["streams"].items()
    ]
    method = (
        "`bench/streams.py` measures the time from a write's acknowledgment to the delivery of its "
        "event. One client process holds all streams, on one collection. A single stream delivers "
        f"{results['events_a_second']:,} events per second. An `insert_one` takes "
        f"{results['write_us']['0']:,} µs without a stream and {results['write_us']['1']:,} µs "
        "with one. The machine was busy."
    )
    return ["## Change streams", method, table(("Streams", "Median", "99th percentile"), rows)]


def _copies(results: Results) -> list[str]:
    rows = [
        [
            name,
            f"{row['documents_per_second']:,}",
            f"{row['writes_before']:,} → {row['writes_meanwhile']:,}",
            f"{row['held_ms']:,} ms",
        ]
        for name, row in results.items()
    ]
    method = (
        "`bench/live_copies.py` copies 100,000 documents of 200 bytes while one client updates "
        "them as fast as it can. The pause is the longest time without an acknowledged write."
    )
    heading = ("Operation", "Documents per second", "Writes per second, before → during", "Pause")
    return ["## Live copies", method, table(heading, rows)]


def _logins(results: Results) -> list[str]:
    rows = [
        [f"`{name}`", f"{value:.2f}", f"{low:.2f} to {high:.2f}"]
        for name, (value, low, high) in results["ratios"].items()
    ]
    method = (
        "`bench/logins.py` compares request latency with and without `--auth`. Connecting and "
        f"authenticating costs the server {results['login_ms']} ms of CPU time."
    )
    heading = ("Operation", "Ratio", "99% confidence interval")
    return ["## Authentication", method, table(heading, rows)]


def headline() -> str:
    """Return the README's summary of speed and compatibility."""
    passed, ran = _driver_tests()
    compatibility = (
        f"On a replica set, {passed:,} of the {ran:,} applicable tests in PyMongo's own suite "
        "[pass](docs/reference/driver-tests.md)."
    )
    return join([*comparison.summary(read("versus")), compatibility])


def chart() -> str:
    """Return the README's chart, as SVG."""
    return comparison.chart(read("versus"))


def _driver_tests() -> tuple[int, int]:
    """Return how many of PyMongo's tests passed and ran on a replica set."""
    text = (ROOT / "docs/reference/driver-tests.md").read_text(encoding="utf-8")
    total = re.search(r"\*\*(\d+) of (\d+) tests", text.split("--replset rs0", 1)[1])
    assert total, "driver-tests.md has no total for the replica set"
    return int(total[1]), int(total[2])


def with_headline(readme: str, figures: str) -> str:
    """Return the README with the text between its two markers replaced."""
    head, begin, rest = readme.partition(BEGIN)
    note, _, rest = rest.partition("-->\n")
    _old, end, tail = rest.partition(END)
    assert begin, f"README.md lacks the marker {BEGIN}"
    assert end, f"README.md lacks the marker {END}"
    return f"{head}{begin}{note}-->\n{figures}{end}{tail}"
