"""The performance page and the table of optimizations, generated from `bench/results/*.json`."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import geometric_mean
from typing import Any, Final

import comparison
from markup import join, table

ROOT: Final = Path(__file__).resolve().parents[2]
SUMMARY: Final = (
    "**PSDB is faster** for small requests, test setup and repeated reports. **It is slower** for "
    "bulk loads, index builds, concurrent transactions, very large documents, time series, and the "
    "first reads after a restart."
)
Results = Mapping[str, Any]


def read(name: str) -> Any:
    """Return the results of a program in `bench/`."""
    return json.loads((ROOT / f"bench/results/{name}.json").read_text(encoding="utf-8"))


def page() -> str:
    results = read("versus")
    origin = (
        "`make docs` generates this page from the results of the programs in `bench/`. See also "
        "[Scaling](scale.md), the [failover times](../internals/reliability.md#failover-time) and "
        "`bench/README.md`."
    )
    machine = (
        f"The machine is a shared virtual machine ({results['machine']}), otherwise idle. Its "
        "speed can vary by a factor of two within minutes, and its processor differs between runs, "
        "so compare figures only within a table. "
        "The interpreter is CPython 3.11.7, built by GCC 12 as a shared library without "
        "profile-guided or link-time optimization. An optimized build, such as conda-forge's, is "
        "about 1.2 times as fast."
    )
    tuning = (
        "PSDB is tuned for these workloads. `bench/README.md` has the cost of generated queries, "
        "which is higher, and the results of YCSB and TPC-C."
    )
    blocks = [
        "# Performance",
        origin,
        machine,
        "## Summary",
        SUMMARY,
        *comparison.summary(results, _other_rows()),
        tuning,
        *comparison.sections(results),
        f"The comparison was measured with PSDB {results.get('psdbVersion', '0.2.0')}.",
        *_measured(_footprint, "footprint"),
        *_measured(_memory, "memory"),
        *_measured(_documents, "documents"),
        *_measured(_small_changes, "small_changes"),
        *_measured(_series, "series"),
        *_measured(_clickbench, "clickbench"),
        *_measured(_large, "large"),
        *_measured(_maintenance, "maintenance"),
        *_measured(_polling, "polling"),
    ]
    return join(blocks)


def _measured(section: Callable[[Results], list[str]], name: str) -> list[str]:
    results = dict(read(name))
    version = results.pop("psdbVersion")
    return [*section(results), f"Measured with PSDB {version}."]


def switches() -> str:
    """Return the table of optimizations in `bench/README.md`."""
    results = read("switches")
    rows = [
        [
            f"`{row['switch']}`",
            row["workload"],
            f"{row['on_ms']:.2f}",
            f"{row['off_ms']:.2f}",
            f"{row['gain']:+.0%}",
            " to ".join(f"{gain:+.0%}" for gain in row["spread"]),
        ]
        for row in results["rows"]
        if row["used"]
    ]
    method = (
        "`bench/switches.py --publish` turns each optimization off in turn, for one workload that "
        f"is named in advance, on up to {results['documents']:,} documents unless noted. Times are "
        f"the CPU time of all servers of PSDB {results['psdbVersion']}, as medians of "
        f"{results['rounds']} interleaved rounds. The spread is the lowest and highest gain of one "
        "round. `slicedWrites` shows a latency, and `joinOnShard` the CPU time of the router."
    )
    heading = ("Optimization", "Workload", "On, ms", "Off, ms", "Gain", "Spread")
    return join([method, table(heading, rows)])


def _footprint(results: Results) -> list[str]:
    rows = [[name, f"{value:,}"] for name, value in results["PSDB"].items()]
    method = (
        "`bench/footprint.py` loads one million documents with three fields into `psdb up`. Bytes "
        "are resident memory, with all documents cached."
    )
    return ["### Footprint", method, table(("Measurement", "Value"), rows)]


def _documents(results: Results) -> list[str]:
    rows = [[step, *(f"{ratio:.1f}" for ratio in row.values())] for step, row in results.items()]
    method = (
        "`bench/documents.py` stores 30 MB of each kind of document in one-member replica sets. "
        "A figure is PSDB's CPU time over that of MongoDB 7.0.34, from one run. Cold work is the "
        "first after a restart, with the files in the operating system's cache. A load costs most "
        "for ObjectIds, dates, UUIDs and decimals, because each becomes a Python object on its way "
        "to JSON."
    )
    return ["## Kinds of document", method, table(("Work", *results["Load"]), rows)]


def _small_changes(results: Results) -> list[str]:
    rows = [
        [title, *(f"{one:.1f}" for one in (ms, their_ms, ms / their_ms, kb, their_kb))]
        for title, (ms, kb, their_ms, their_kb) in results.items()
    ]
    method = (
        "`bench/small_changes.py` changes a document of 77 kB, which has an array of 1,000 "
        "subdocuments, with a driver's default settings. The figures are medians of the server's "
        "CPU time and of the log's growth for one request, beside MongoDB 7.0.34."
    )
    causes = (
        "In the last five rows, the journal gets the whole array or document: a diff cannot "
        "express that elements have moved, and a pre-image is part of its entry. Most of the time "
        "goes to converting each ObjectId and date between BSON, Python and JSON."
    )
    head = ("Request", "CPU, ms", "MongoDB", "Ratio", "Log, kB", "MongoDB")
    return ["## Small changes to a large document", method, table(head, rows), causes]


def _polling(results: Results) -> list[str]:
    rows = [
        [title, *(f"{ms:.1f}" if ms else "" for ms in (*row[::2], row[-1]))]
        for title, row in results.items()
    ]
    method = (
        "`bench/polling.py` sends the requests that the dashboard, health checks and exporters "
        "repeat. A one-member replica set starts with 300 small collections and one of 10,000 "
        "documents. That one then grows tenfold, as does its part of the log, and finally the "
        "number of collections does. Half of them are in the database that the requests name. The "
        "figures are milliseconds of server CPU time, with MongoDB 7.0.34 at the last size."
    )
    growth = (
        "`top` and the lists of names grow with their replies. `dbStats` and `listDatabases` add "
        "up the size of each collection. The `count` of the oplog is exact, so "
        "it reads the entries that it has not counted since startup; `collStats` reads none. "
        "`bench/README.md` lists the periodic tasks and the queries of `config.chunks`."
    )
    head = ("Request", "At first", "100,000 documents", "3,000 collections", "MongoDB")
    return ["## Monitoring", method, table(head, rows), growth]


def _clickbench(results: Results) -> list[str]:
    rows = [
        [f"{indexes}, {run.lower()}", f"{geometric_mean(ratios):.2f}", f"{max(ratios):.1f}"]
        for indexes in reversed(list(results))
        for run, ratios in results[indexes].items()
    ]
    method = (
        "`bench/clickbench.py` runs the 43 MongoDB pipelines of ClickHouse's ClickBench twice "
        "after a restart. **Its 100,000 rows are generated**, so the figures cannot be compared "
        "with published results. A figure is PSDB's CPU time over that of MongoDB 7.0.34, with "
        "10 ms added to each, from one run. Indexes gain less than "
        "in MongoDB, and one that selects most rows is still slower than a scan of cached columns."
    )
    return ["## ClickBench", method, table(("Run", "Geometric mean", "Worst query"), rows)]


def _series(results: Results) -> list[str]:
    first, repeated = results["First"], results["Repeated"]
    rows = [[name, f"{first[name]:.1f}", f"{repeated[name]:.1f}"] for name in first]
    means = [f"{geometric_mean(ratios.values()):.1f}" for ratios in (first, repeated)]
    others = [[name, f"{ratio:.1f}"] for name, ratio in results["Other"].items()]
    method = (
        "`bench/series.py` stores a million measurements of 100 hosts in one-member replica sets, "
        "with only the automatic index. A figure is PSDB's CPU time over that of MongoDB 7.0.34, "
        "from one run, with 10 ms added to each time. The first run of a query follows a restart."
    )
    remaining = (
        "Queries and expiry [skip by series and time](../internals/time-series.md). The remaining "
        "costs come from storing each measurement as a line of JSON, where MongoDB compresses up "
        "to 1,000 of one series into a bucket. A series is spread over the whole file, so the "
        "first read of its history decompresses most blocks. A delete or an update reads, verifies "
        "and logs each measurement, and changes its index entry."
    )
    unbounded = (
        "Some bounded queries still read the whole history: those with a hint or a sort on "
        "`$natural`, and a sort on a renamed time field. So can a `$lookup` without an index on "
        "its path: if the time series is sharded or on another shard, if another index serves the "
        "sub-pipeline, or if the series are short or there is no `metaField`. An index on the join "
        "path and the time avoids that."
    )
    queries = table(("Query", "First", "Repeated"), [*rows, ["Geometric mean", *means]])
    return [
        "## Time series",
        method,
        queries,
        table(("Work", "Ratio"), others),
        remaining,
        unbounded,
    ]


def _cold_reads() -> dict[str, float]:
    results, steps = read("documents"), ("Cold read of all", "Cold pages of 50", "Cold `$group`")
    return {f"{step}: {kind}": ratio for step in steps for kind, ratio in results[step].items()}


def _large_ratios(results: Results) -> dict[str, float]:
    ours, theirs = results["1000000"]["PSDB"], results["1000000"]["MongoDB"]
    return {row: value / theirs[row] for row, value in ours.items() if row != "cpu"}


def _large(results: Results) -> list[str]:
    def cell(value: float) -> str:
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"

    servers, tenfold = results["1000000"].values(), results["10000000"]["PSDB"]
    rows = [
        [row, *(cell(server[row]) for server in servers), f"{ratio:.2f}"]
        for row, ratio in _large_ratios(results).items()
    ]
    method = (
        "`bench/large.py` loads one million events of 400 bytes, with three secondary indexes, "
        "into one-member replica sets. PSDB has a cache of 256 MB, and MongoDB 7.0.34 has 1 GB. "
        "A restart lasts until an indexed query is answered. The files stay in the operating "
        "system's cache, and memory is anonymous memory."
    )
    larger = (
        "With ten million events and the same cache, the memory of PSDB 0.3.0 peaked at "
        f"{cell(tenfold['Peak memory, MB'])} MB. A restart took "
        f"{cell(tenfold['Restart, s'])} s, after which it used "
        f"{cell(tenfold['Memory after the restart, MB'])} MB."
    )
    figures = table(("Measurement", "PSDB", "MongoDB", "Ratio"), rows)
    return ["## Data larger than the cache", method, figures, larger]


def _maintenance(results: Results) -> list[str]:
    rows = [
        [name, f"{row['seconds']:.0f}", f"{row['peakMB']:.0f}"]
        for name, row in results["rows"].items()
    ]
    method = (
        f"`bench/maintenance.py` runs each operation on {results['documents']:,} of the same "
        "events, with a cache of 256 MB. Memory is the peak of the largest process that takes part."
    )
    return ["## Maintenance", method, table(("Operation", "Time, s", "Peak memory, MB"), rows)]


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
        "Memory is sampled three seconds after a round. Garbage can wait up to 20 seconds for its "
        "collection, so one sample, such as the maximum, can still include a round's messages. "
        "Garbage collector (GC) pauses are CPU time."
    )
    return ["### After large commands", method, table(("Measurement", "Value"), rows)]


def _large_times() -> dict[str, float]:
    ratios = _large_ratios(read("large"))
    timed = [row for row in ratios if row.endswith((", s", ", ms"))]
    return {row.rpartition(",")[0].replace("`", ""): ratios[row] for row in timed}


def _other_rows() -> dict[str, dict[str, float]]:
    return {
        "A million documents, more than the cache holds": _large_times(),
        "Reads after a restart, of 30 MB (CPU time)": _cold_reads(),
        "Load 30 MB of documents, with the checkpoint (CPU time)": read("documents")["Load"],
    }


def chart() -> str:
    """Return the performance page's chart, as SVG."""
    return comparison.chart(read("versus"))
