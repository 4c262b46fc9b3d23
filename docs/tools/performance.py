"""The performance page and the README's headline figures, generated from `bench/*.json`."""

from __future__ import annotations

import json
import re
import statistics
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[2]
BEGIN: Final = "<!-- figures:begin"
END: Final = "<!-- figures:end -->"
Results = Mapping[str, Any]

OPERATIONS: Final = {
    "ping": "`ping`",
    "find_one": "`find_one` by `_id`",
    "insert_one": "`insert_one`, flushed to disk",
    "insert_many": "`insert_many` of 1,000 documents",
    "insert_5000": "`insert_many` of 5,000 documents",
    "insert_in_memory": "`insert_one` on a memory file system",
}
HEADLINE_COLUMNS: Final = {
    "Single requests": ("requests", "ratio"),
    "Test setup": ("test setup", "ratio"),
    "Bulk writes": ("bulk", "ratio"),
    "Analytics, repeated": ("analytics", "ratio"),
    "Analytics, first run": ("analytics", "first"),
}
"""The group and the field of `bench/versus.json` behind each column of the README's table."""


def read(name: str) -> Any:
    """Return the results of a program in `bench/`."""
    return json.loads((ROOT / f"bench/{name}.json").read_text(encoding="utf-8"))


def page() -> str:
    results = read("results")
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
        *_versus(read("versus")),
        *_requests(results),
        *_bulk(read("bulk")),
        *_writers(read("replica_set")),
        *_transactions(read("transactions")),
        *_filters(read("filters")),
        *_pipelines(read("pipelines")),
        *_footprint(results["start"], read("footprint")),
        *_storage(read("storage")),
        *_memory(read("memory")),
        *_cores(read("cores")),
        *_catch_up(read("catch_up")),
        *_streams(read("streams")),
        *_copies(read("live_copies")),
        *_logins(read("logins")),
        *_peers(read("peers")),
    ]
    return _join(blocks)


def _join(blocks: Iterable[str]) -> str:
    """Join headings, tables and paragraphs, wrapping the paragraphs."""
    wrapped = (
        block
        if block.startswith(("|", "#"))
        else textwrap.fill(block, 100, break_long_words=False, break_on_hyphens=False)
        for block in blocks
    )
    return "\n\n".join(wrapped) + "\n"


def _table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Format a table whose first column is text and whose other columns are numbers."""
    lines = [f"| {' | '.join(row)} |" for row in (heading, *rows)]
    lines.insert(1, "|---|" + "---:|" * (len(heading) - 1))
    return "\n".join(lines)


def _versus(results: list[Results]) -> list[str]:
    def milliseconds(value: float) -> str:
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"

    rows = [
        [
            f"{row['group']}: {row['name']}",
            milliseconds(row["psdb"]),
            milliseconds(row["mongodb"]),
            f"{row['ratio']:.2f}",
            f"{row['first']:.2f}",
        ]
        for row in results
    ]
    method = (
        "`bench/versus.py PSDB_URI MONGODB_URI --rounds 3` runs the same work through PyMongo on "
        "both servers and checks that the results are equal. Both are one-member replica sets with "
        "100,000 documents; MongoDB is a release build of 7.0.34. Times are medians, and the first "
        "run is reported separately. A ratio is PSDB's time over MongoDB's: lower is better."
    )
    heading = ("Work", "PSDB, ms", "MongoDB, ms", "Ratio", "Ratio, first run")
    return ["## Compared with MongoDB", method, _table(heading, rows)]


def _requests(results: Results) -> list[str]:
    rows = [
        [
            title,
            f"{results[name]['null_us']:,.0f} µs",
            f"{results[name]['psdb_us']:,.0f} µs",
            f"{results[name]['ratio']:.1f}",
        ]
        for name, title in OPERATIONS.items()
        if name in results
    ]
    insert = results["insert_one"]
    method = (
        "`make bench` alternates one PyMongo client between `psdb up` and a *null server*, which "
        "returns a canned reply to every message. The null server's time covers the driver and the "
        "socket, and is the lower bound for a server written in Python."
    )
    remarks = (
        f"An `fdatasync` on this disk takes {results['disk']['fdatasync_us']:.0f} µs in a tight "
        f"loop, and adds {insert['sync_us']:.0f} µs to an insert into the null server. Excluding "
        f"that, the ratio for `insert_one` is {insert['ratio_without_sync']:.2f}. A repeated "
        f"filtered scan examines {results['filtered_scan']['documents_per_second']:,.0f} documents "
        "per second."
    )
    table = _table(("Operation", "Null server", "PSDB", "Ratio"), rows)
    return ["## Request latency", method, table, remarks]


def _bulk(results: Results) -> list[str]:
    rows = [[name, *(f"{us:.1f}" for us in row["PSDB"])] for name, row in results.items()]
    method = (
        "`bench/bulk.py` loads 30,000 documents with four fields. CPU time is the sum over all "
        "servers. The replication rows use three members; the migration and the hashed load use "
        "two shards."
    )
    heading = ("Load", "Elapsed µs per document", "CPU µs per document")
    return ["## Bulk loads", method, _table(heading, rows)]


def _writers(results: Results) -> list[str]:
    targets = ("null server", "one member", "three members")
    rows = [[name, *(f"{row[target]:,.0f}" for target in targets)] for name, row in results.items()]
    method = (
        "`bench/replica_set.py` measures documents inserted per second. `insert_many` sends "
        "batches of 1,000. Every write is flushed on a majority of members before it returns."
    )
    heading = ("Workload", *map(str.capitalize, targets))
    return ["## Concurrent writers", method, _table(heading, rows)]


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
    table = _table(("Participants", "Plain insert", "Transaction", "Ratio"), rows)
    return ["## Transactions", method, table, remarks]


def _filters(results: Results) -> list[str]:
    rows = [[name, f"{row['PSDB']:.2f}"] for name, row in results.items()]
    method = (
        "`bench/filters.py` repeatedly scans 20,000 documents in `psdb up`. The first scan of a "
        "field is slower, because it decodes the documents to fill the "
        "[column cache](../internals/decisions/0022-columnar-scans.md)."
    )
    return ["## Filters and projections", method, _table(("Scan", "µs per document"), rows)]


def _pipelines(results: Results) -> list[str]:
    rows = [
        [
            name,
            f"{row['psdb_ms']:.0f} ms",
            f"{row['plain_ms']:.0f} ms",
            f"{row['times_faster']:,.0f}" if "times_faster" in row else "unsupported",
        ]
        for name, row in results.items()
        if "psdb_ms" in row
    ]
    mock = results["mongomock"]
    method = (
        "`bench/pipelines.py` runs the aggregation engine alone on 100,000 decoded documents, and "
        "compares it with equivalent Python loops. The last column is the time of "
        f"{mock['version'].replace('==', ' ')} over the engine's, on {mock['documents']:,} "
        "documents. PSDB's times exclude decoding, storage and the network, so a client sees a "
        "much smaller advantage."
    )
    heading = ("Pipeline", "PSDB engine", "Python loop", "mongomock ratio")
    return ["## Aggregation engine", method, _table(heading, rows)]


def _footprint(start: Results, results: Results) -> list[str]:
    rows = [[name, f"{value:,}"] for name, value in results["PSDB"].items()]
    method = (
        f"An empty `psdb up` answers its first `ping` after {start['seconds']:.2f} s and uses "
        f"{start['resident_mb']:.0f} MiB (`make bench`). `bench/footprint.py` loads one million "
        "documents with three fields. Bytes are resident memory, with all documents cached."
    )
    return ["## Memory and startup time", method, _table(("Measurement", "Value"), rows)]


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
    return ["## Data larger than the cache", method, _table(heading, rows)]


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
        "Garbage collector (GC) pauses are CPU time. The machine was busy."
    )
    return ["## Memory after large commands", method, _table(("Measurement", "Value"), rows)]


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
    return ["## A second process", method, _table(heading, rows)]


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
    return ["## Secondary catch-up", method, _table(heading, rows)]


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
    return ["## Change streams", method, _table(("Streams", "Median", "99th percentile"), rows)]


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
    return ["## Live copies", method, _table(heading, rows)]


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
    return ["## Authentication", method, _table(heading, rows)]


def _peers(results: Results) -> list[str]:
    servers = list(next(iter(results.values())))
    rows = [
        [title, *(f"{row[server]:,}" if server in row else "" for server in servers)]
        for title, row in results.items()
    ]
    method = (
        "`bench/peers.py NAME=PORT …` was run with PyMongo 4.10, the last version that "
        "mongo-java-server 1.47 accepts. Reads cover 20,000 documents, of which 200 change between "
        "rounds. mongo-java-server keeps its data in memory and has no sessions or cluster time, "
        "which also saves work in the driver. Latencies are in microseconds: lower is better. The "
        "last row is throughput: higher is better."
    )
    return ["## Compared with mongo-java-server", method, _table(("Operation", *servers), rows)]


def headline() -> str:
    """Return the README's summary of speed and compatibility."""
    results = read("versus")
    means = [
        statistics.geometric_mean(row[field] for row in results if row["group"] == group)
        for group, field in HEADLINE_COLUMNS.values()
    ]
    cells = [f"{mean:.2f}" if mean < 2 else f"{mean:.1f}" for mean in means]
    worst = max(row["ratio"] for row in results)
    passed, ran = _driver_tests()
    speed = (
        "PSDB's time divided by MongoDB 7.0's, so lower is better (geometric means on two cores "
        "with 100,000 documents; [method and all results](docs/reference/performance.md)):"
    )
    remarks = (
        f"The slowest query takes {worst:.0f} times as long as on MongoDB. On a replica set, "
        f"{passed:,} of the {ran:,} applicable tests in PyMongo's own suite "
        "[pass](docs/reference/driver-tests.md)."
    )
    return _join([speed, _table(("", *HEADLINE_COLUMNS), [["PSDB / MongoDB", *cells]]), remarks])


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
