"""What `docs/performance.md` and the README's headline say of speed, out of bench/*.json.

`docs/generate.py` writes both, so a figure stands in one page and its repetition never differs.
"""

# ruff: noqa: INP001 -- a folder of pages, no package

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

ROOT: Final = Path(__file__).resolve().parents[1]
BEGIN: Final = "<!-- figures:begin"
END: Final = "<!-- figures:end -->"
Figures = Mapping[str, Any]

HEAD: Final = """# Performance

Written by `docs/generate.py` from what the programs in `bench/` measured; each section names its
program. Compare figures of one run only. [scale.md](scale.md) has sharded clusters under load,
[reliability.md](reliability.md#what-each-number-means) how long a failover takes.

Machine: {machine}, with nothing else to do unless it is said. It is a shared virtual one, whose
speed changes by a factor of two within minutes.
"""
REQUESTS: Final = """
## One request after another

`make bench`: one pymongo client against `psdb up`, in turns with a *null server* that answers
every message with a canned reply. That is the floor for a server in Python, driver and socket
included.
"""
PROCESSOR: Final = """
## Processor time

`.venv/bin/python bench/run.py --against TREE --save`: `psdb up` as a share of what commit c3f0074
takes in the same run.
"""
PEERS: Final = """
## Beside a peer

`python bench/peers.py NAME=PORT …` with PyMongo 4.10, the last that mongo-java-server 1.47 takes:
microseconds a call. Reads are of 20,000 documents, of which 200 change between two rounds. The
sixteen clients are processes that find and insert. The null server tells cluster times here
(`--times`).

mongo-java-server has no log, no sessions and no cluster time, which spares the driver work too: in
the last row PyMongo makes 369 calls a request for it, and 444 for PSDB or the null server
(`cProfile`). Sixteen clients take most of both cores, so even the null server, which does nothing,
does not outrun it there.
"""
BULK: Final = """
## Bulk loads

`.venv/bin/python bench/bulk.py c3f0074=TREE`: 30,000 documents of four fields. Microseconds a
document that the client waits, and that all servers work; members are of a set of three, and the
hashed load (unordered) and the migration have two shards.
"""
CORES: Final = """
## A second core

`.venv/bin/python bench/cores.py`: requests a second of sixteen threads. Members: from the primary,
and with `readPreference=nearest`. Routers: through one, and through the shared port of two. Client,
routers and shards share the two cores, so small requests gain nothing.
"""
FOOTPRINT: Final = """
## A million documents

`.venv/bin/python bench/footprint.py c3f0074=TREE`: documents of three fields in `psdb up`, in turns
with that commit. Bytes are resident memory; a start is that of the whole process.
"""
WRITERS: Final = """
## Many writers

`.venv/bin/python bench/replica_set.py`: documents a second that `insert_one` and `insert_many`
(1,000 a batch) bring in. Every write is on the disks of a majority when it returns.
"""
TRANSACTIONS: Final = """
## Transactions

`.venv/bin/python bench/transactions.py`: one pymongo client inserts a document, and inserts within
a transaction: one document on one shard, or one into each of two. This is the middle one of seven
runs; the ratio over two shards varies by 0.3 either way.
"""
STORAGE: Final = """
## More documents than memory

`.venv/bin/python bench/storage.py`: documents of 200 bytes go into `psdb shardsvr --cacheSizeMB
{cache}` through pymongo; then it is restarted, scanned, and asked for documents by `_id`, any of
them and such as are in memory. Load, start and scan grow with the documents, look-ups do not.
"""
PIPELINES: Final = """
## Pipelines

`.venv/bin/python bench/pipelines.py`: pipelines over 100,000 decoded documents, without a server,
beside loops written by hand in Python and, over {documents:,} documents, beside {mongomock}.
"""
FILTERS: Final = """
## Filters and projections

`.venv/bin/python bench/filters.py c3f0074=TREE`: microseconds a document for repeated scans of
20,000 in `psdb up`, in turns with that commit. The first scan on a field decodes the documents
([decision 0022](decisions/0022-scans-by-columns.md)).
"""
COMING_BACK: Final = """
## A member that comes back

`.venv/bin/python bench/come_back.py`: a secondary was away and lacks {megabytes} MB, while eight
clients go on writing. The longest turn of the primary's event loop, in time of the processor, is
what a client may have to wait for it. The machine was loaded.
"""
COPIES: Final = """
## Live copies

`.venv/bin/python bench/copies.py`: 100,000 documents of 200 bytes are copied while one client
updates them as fast as it can. *Held back* is the longest time without an answered write.
"""
LOGINS: Final = """
## Users

`.venv/bin/python bench/logins.py`: a client that connects, logs in and leaves takes {login_ms} ms
of the server's event loop. Requests to `psdb up --auth`, in turns with those to one without:
"""
STREAMS: Final = """
## Change streams

`.venv/bin/python bench/streams.py`: milliseconds from the answer to a write to its event at a
client that waits; one process has all the streams, on one collection. A single one gives {events:,}
events a second. An `insert_one` takes {alone:,} µs without a stream and {heard:,} µs with one. The
machine was loaded.
"""
MEMORY: Final = """
## Memory after large and failing commands

`.venv/bin/python bench/memory.py`: in each round four clients send commands of {size} MB that
succeed and fail, leave cursors open and drop what they made; a checkpoint follows. A collection is
one of Python's garbage collector, which holds the event loop up, in time of the processor. The
machine was loaded.
"""
OPERATIONS: Final = {
    "ping": "`ping`",
    "find_one": "`find_one` by `_id`",
    "insert_one": "`insert_one`, on disk when it returns",
    "insert_many": "`insert_many` of 1,000 documents",
    "insert_5000": "`insert_many` of 5,000 documents",
    "insert_in_memory": "`insert_one` on a memory file system",
}
PEER: Final = "mongo-java-server"
OURS: Final = ("PSDB", "`--durability none`")
HEADLINE_ROWS: Final = (
    "`find_one` by `_id`",
    "`insert_one`",
    "`insert_many` of 1,000",
    "find 20 by an index",
    "count by two fields",
    "`$match` and `$group`",
    "16 clients, requests a second",
)
BESIDE: Final = (
    "As multiples of mongo-java-server, which keeps nothing on disk; less is better, but in the "
    "last row:\n"
)


def read(name: str) -> Any:
    """Return what a program in `bench/` has measured."""
    return json.loads((ROOT / f"bench/{name}.json").read_text(encoding="utf-8"))


def page() -> str:
    """Return docs/performance.md."""
    results = read("results")
    return "".join(
        (
            HEAD.format(machine=results["machine"]),
            _requests(results),
            _processor(read("against")),
            _peers(read("peers")),
            _bulk(read("bulk")),
            _writers(read("replica_set")),
            _cores(read("cores")),
            _footprint(read("footprint")),
            _transactions(read("transactions")),
            _storage(read("storage")),
            _pipelines(read("pipelines")),
            _filters(read("filters")),
            _coming_back(read("come_back")),
            _streams(read("streams")),
            _copies(read("copies")),
            _logins(read("logins")),
            _memory(read("memory")),
        )
    )


def table(head: str, rows: list[list[str]]) -> str:
    """Return a table of figures; its first column is text."""
    line = "|---|" + "---:|" * head.count("|")
    return "\n".join(["", f"| {head} |", line, *(f"| {' | '.join(row)} |" for row in rows), ""])


def _requests(results: Figures) -> str:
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
    start, scan, insert = results["start"], results["filtered_scan"], results["insert_one"]
    return (
        REQUESTS
        + table("operation | null server | PSDB | ratio", rows)
        + (
            f"\nThe disk's `fdatasync` takes {results['disk']['fdatasync_us']:.0f} µs in a loop, and "
            f"makes an insert into the null server {insert['sync_us']:.0f} µs longer\n(`--sync`). "
            f"Less the latter, an insert on disk takes {insert['ratio_without_sync']:.2f} times the "
            "null server's.\n"
            f"A filtered scan looks at {scan['documents_per_second']:,.0f} documents a second.\n"
            f"From the start of the process to the first answered ping it takes "
            f"{start['seconds']:.2f} s and {start['resident_mb']:.0f} MiB.\n"
        )
    )


def _processor(results: Figures) -> str:
    rows = [
        [f"`{name}`", f"{row['worked']:.2f}", f"{row['waited']:.2f}"]
        for name, row in results.items()
    ]
    return PROCESSOR + table("operation | the server works | the client waits", rows)


def _peers(results: Figures) -> str:
    names = list(next(iter(results.values())))
    rows = [
        [title, *(f"{row[name]:,}" if name in row else "" for name in names)]
        for title, row in results.items()
    ]
    return PEERS + table(" | ".join(("operation", *names)), rows)


def _bulk(results: Figures) -> str:
    rows = []
    for name, row in results.items():
        (waited, worked), (waited_then, worked_then) = row.values()
        figures = waited, waited_then, worked, worked_then, worked_then / worked
        rows.append([name, *(f"{figure:.1f}" for figure in figures)])
    return BULK + table("load | waited | c3f0074 | worked | c3f0074 | times less work", rows)


def _cores(results: Figures) -> str:
    rows = [
        [name, f"{one:,}", f"{two:,}", f"{two / one:.1f}"] for name, (one, two) in results.items()
    ]
    return CORES + table("work | one | two | ratio", rows)


def _footprint(results: Figures) -> str:
    rows = [[name, *(f"{tree[name]:,}" for tree in results.values())] for name in results["PSDB"]]
    return FOOTPRINT + table(" | ".join(("measured", *results)), rows)


def _writers(results: Figures) -> str:
    sides = ("null server", "one member", "three members")
    rows = [[name, *(f"{row[side]:,.0f}" for side in sides)] for name, row in results.items()]
    return WRITERS + table(" | ".join(("documents a second", *sides)), rows)


def _transactions(results: Figures) -> str:
    rows = [
        [
            f"on {name}",
            f"{row['plain_us'] / 1000:.1f} ms",
            f"{row['transaction_us'] / 1000:.1f} ms",
            f"{row['ratio']:.1f}",
        ]
        for name, row in results.items()
        if "ratio" in row
    ]
    idle = results["open"]
    return (
        TRANSACTIONS
        + table("inserts | plain | in a transaction | ratio", rows)
        + (
            f"\n{idle['transactions']:,} transactions that are open, each with an insert, take "
            f"{idle['kib_each']:.0f} KiB each, and\nother inserts no longer: "
            f"{idle['before_us'] / 1000:.1f} ms before, "
            f"{idle['beside_us'] / 1000:.1f} ms beside them.\n"
        )
    )


def _storage(results: Figures) -> str:
    rows = []
    for name, row in results.items():
        if "documents" not in name:
            continue
        count, rest = name.split(" documents", 1)
        rows.append(
            [
                f"{int(count):,}{rest}",
                *(f"{row[part]['seconds']:.1f} s" for part in ("load", "start", "scan_again")),
                *(
                    f"{row[part]['microseconds']:.0f} µs"
                    for part in ("look_up", "look_up_resident")
                ),
                f"{row['scan_again']['resident_mb']:.0f} MiB",
                f"{row['files']['data_mb']:.0f} MiB",
            ]
        )
    head = "documents | load | start | scan | look-up | of one in memory | memory | data files"
    largest = results["1000000 documents, no index"]["scan_again"]
    return (
        STORAGE.format(cache=results["cache_mb"])
        + table(head, rows)
        + (
            "\n100,000 documents fit into the bound. Of a million "
            f"{largest['cold_records']:,} are on disk only\nwhen a scan has ended, and the next one "
            "reads them back.\n"
        )
    )


def _pipelines(results: Figures) -> str:
    rows = []
    for name, row in results.items():
        if "psdb_ms" not in row:
            continue
        faster = row.get("times_faster")
        rows.append(
            [
                name,
                f"{row['psdb_ms']:.0f} ms",
                f"{row['plain_ms']:.0f} ms",
                "has it not" if faster is None else f"{faster:,.0f} times slower",
            ]
        )
    other = results["mongomock"]
    text = PIPELINES.format(
        documents=other["documents"], mongomock=other["version"].replace("==", " ")
    )
    return text + table("pipeline | PSDB | by hand | mongomock", rows)


def _filters(results: Figures) -> str:
    rows = []
    for name, row in results.items():
        now, then = row.values()
        rows.append([name, f"{now:.2f}", f"{then:.2f}", f"{now / then:.2f}"])
    return FILTERS + table("filter | PSDB | c3f0074 | ratio", rows)


def _coming_back(results: Figures) -> str:
    rows = []
    for name, row in results.items():
        writes, turns = row["writes_per_second"], row["longest_turn"]
        rows.append(
            [
                name,
                f"{row['seconds']:.0f} s",
                f"{writes['alone']} → {writes['coming_back']}",
                f"{turns['alone']['cpu_ms']:.0f} → {turns['coming_back']['cpu_ms']:.0f} ms",
            ]
        )
    megabytes = max(row["megabytes"] for row in results.values())
    return COMING_BACK.format(megabytes=megabytes) + table(
        "it catches up | in | writes a second, before → meanwhile | longest turn", rows
    )


def _streams(results: Figures) -> str:
    rows = [
        [f"{int(count):,}", f"{found['median_ms']:.1f}", f"{found['p99_ms']:.1f}"]
        for count, found in results["streams"].items()
    ]
    costs = results["write_us"]
    head = STREAMS.format(events=results["events_a_second"], alone=costs["0"], heard=costs["1"])
    return head + table("streams | median | 99th percentile", rows)


def _copies(results: Figures) -> str:
    rows = [
        [
            name,
            f"{one['documents_per_second']:,}",
            f"{one['writes_before']:,} → {one['writes_meanwhile']:,}",
            f"{one['held_ms']:,} ms",
        ]
        for name, one in results.items()
    ]
    head = "copy | documents a second | writes a second, before → meanwhile | held back"
    return COPIES + table(head, rows)


def _logins(results: Figures) -> str:
    rows = [
        [f"`{name}`", f"{value:.2f}", f"{low:.2f} to {high:.2f}"]
        for name, (value, low, high) in results["ratios"].items()
    ]
    return LOGINS.format(**results) + table("operation | ratio | with 99 %", rows)


def _memory(results: Figures) -> str:
    memory, pauses = results["memory"], results["collections"]
    rounds = memory["rounds"]
    rows = [
        ["after the start", f"{memory['start']} MiB"],
        *([f"after round {number}", f"{rounds[number - 1]} MiB"] for number in (1, 4)),
        [f"most after rounds 5 to {len(rounds)}", f"{max(rounds[4:])} MiB"],
        ["a minute later", f"{memory['rest']} MiB"],
        [
            f"longest collection while {pauses['documents']:,} documents come in",
            f"{pauses['loading_ms']:.0f} ms",
        ],
        ["longest collection while they are used", f"{pauses['using_ms']:.0f} ms"],
    ]
    return MEMORY.format(size=f"{memory['megabytes']:.0f}") + table("`psdb up` | measured", rows)


# The README's headline.


def headline() -> str:
    """Return what the README repeats of the pages with figures."""
    results = read("results")
    find, insert, start = results["find_one"], results["insert_one"], results["start"]
    passed, ran = _suite()
    speed = (
        f"- **Speed.** Through pymongo a `find_one` by `_id` takes {find['psdb_us']:,.0f} µs and "
        f"an `insert_one`, on disk when it returns, {insert['psdb_us']:,.0f} µs: "
        f"{find['ratio']:.1f} and {insert['ratio']:.1f} times what a Python server with canned "
        f"replies takes. `psdb up` answers after {start['seconds']:.1f} s and takes "
        f"{start['resident_mb']:.0f} MiB."
    )
    suite = (
        f"- **Compatibility.** Of PyMongo's own tests that a replica set can run, {passed} of "
        f"{ran} pass."
    )
    wrapped = [textwrap.fill(line, 118, subsequent_indent="  ") for line in (speed, suite)]
    return "\n".join([*wrapped, "", BESIDE]) + _beside(read("peers"))


def _beside(results: Figures) -> str:
    """Return PSDB's figures as multiples of the peer's."""
    rows = [
        [title, *(f"{results[title][name] / results[title][PEER]:.2f}" for name in OURS)]
        for title in HEADLINE_ROWS
    ]
    return table(" | ".join(("operation", *OURS)), rows)


def _suite() -> tuple[str, str]:
    """Return what of PyMongo's tests passes on a replica set, as the page of the suites says."""
    text = (ROOT / "docs/compatibility-suites.md").read_text(encoding="utf-8")
    chapter = text.split("--replset rs0", 1)[1]
    found = re.search(r"\*\*(\d+) of (\d+) tests", chapter)
    assert found, "docs/compatibility-suites.md has no total for the replica set"
    return found[1], found[2]


def with_headline(readme: str, lines: str) -> str:
    """Return the README with its figures replaced."""
    head, begin, rest = readme.partition(BEGIN)
    note, _, rest = rest.partition("-->\n")
    _old, end, tail = rest.partition(END)
    assert begin, "README.md has no mark for its figures"
    assert end, "README.md has no mark for the end of its figures"
    return f"{head}{begin}{note}-->\n{lines}{end}{tail}"
