"""The server CPU time for ClickBench's 43 MongoDB pipelines on generated rows, beside MongoDB.

    python bench/clickbench.py CHECKOUT [--mongod PATH]

The schema, the indexes and the queries are read from a checkout of ClickHouse/ClickBench. The rows
are not ClickBench's, so the figures cannot be compared with its published ones. After the load and
a restart, each query runs twice.
"""

from __future__ import annotations

import argparse
import datetime
import json
import random
import re
import statistics
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import bson
import deployments
from bson import Int64, json_util
from documents import FLOOR_SECONDS, id_of, load, restart, server_pair
from large import Server

DOCUMENTS = 100_000
START = datetime.datetime(2013, 7, 1, tzinfo=datetime.UTC)
LETTERS = "абвгдежзиклмнопрстуя"
Pipeline = list[dict[str, Any]]


class Generator(random.Random):
    """Page views with skewed values, among which are the constants of the queries."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        bits = self.getrandbits
        self.words = ["".join(self.choices(LETTERS, k=self.randint(3, 10))) for _ in range(5000)]
        self.words += ["Google"] * 20
        hosts = [f"site{n}.example" for n in range(2000)] + ["google.example"] * 4
        self.pages = [
            [
                f"http://{self.choice(hosts)}/catalog/{bits(40):x}?page={n}&ref={bits(90):x}",
                self.text(6),
                bits(62),
            ]
            for n in range(DOCUMENTS)
        ]
        self.users = [(bits(62), bits(31), self.skewed(5000)) for _ in range(DOCUMENTS // 5)]
        self.phrases = [self.text(3) for _ in range(DOCUMENTS // 8)]
        self.users[7] = (435090932899640449, 1, 1)
        self.pages[3][2], self.pages[5][2] = 2868770270353813622, 3594120000172545465

    def skewed(self, end: int) -> int:
        return int(end ** self.random()) - 1

    def text(self, words: int) -> str:
        return " ".join(self.choices(self.words, k=words))

    def chance(self, probability: float) -> int:
        return int(self.random() < probability)

    def queried_fields(self, at: datetime.datetime) -> dict[str, Any]:
        url, title, url_hash = self.pages[self.skewed(DOCUMENTS)]
        referer, _, referer_hash = self.pages[self.skewed(DOCUMENTS)]
        user, address, region = self.choice(self.users)
        return {
            "WatchID": self.getrandbits(62),
            "Title": title,
            "URL": url,
            "URLHash": url_hash,
            "Referer": referer * self.chance(0.8),
            "RefererHash": referer_hash,
            "UserID": user,
            "FUniqID": user // 3,
            "ClientIP": address,
            "RegionID": region,
            "EventDate": at.replace(hour=0, minute=0, second=0),
            "CounterID": 62 if self.chance(0.05) else self.skewed(6000),
            "SearchPhrase": self.choice(self.phrases) * self.chance(0.13),
            "MobilePhoneModel": f"Model {self.skewed(160)}" * self.chance(0.06),
            "AdvEngineID": self.skewed(20) * self.chance(0.01),
            "ResolutionWidth": self.choice((1024, 1366, 1638, 1920)),
            "WindowClientWidth": self.skewed(2000),
            "WindowClientHeight": self.skewed(1200),
            "TraficSourceID": self.skewed(10) - 1,
            "PageCharset": "windows-1251",
        }

    def rows(self, schema: list[tuple[str, str]]) -> Iterator[bytes]:
        for number in range(DOCUMENTS):
            at = START + datetime.timedelta(seconds=self.randrange(30 * 86400))
            known, by_kind = self.queried_fields(at), {"date_go": at, "string": ""}
            row: dict[str, Any] = {"_id": id_of(number)}
            for name, kind in schema:
                if (value := known.get(name, by_kind.get(kind))) is None:
                    value = self.chance(0.1) if name.startswith(("Is", "Dont")) else self.skewed(50)
                row[name] = Int64(value) if kind == "int64" else value
            yield bson.encode(row)


def run(server: Server, pipeline: Pipeline) -> tuple[float, list[str]]:
    """Return the CPU seconds and the answer. Ties make a limit ambiguous, except in its keys."""
    rows: list[Any] = []
    server.cpu = {"query": FLOOR_SECONDS}
    server.measure("query", lambda: rows.extend(server.client.bench.hits.aggregate(pipeline)))
    if any("$limit" in stage for stage in pipeline[-3:]):
        keys = next((stage["$sort"] for stage in reversed(pipeline) if "$sort" in stage), ())
        rows = [[row.get(key) for key in keys] for row in rows]
    texts = [json_util.dumps(row, sort_keys=True) for row in rows]
    return server.cpu["query"], sorted(re.sub(r"(\.\d{6})\d+", r"\1", text) for text in texts)


def compare(servers: list[Server], pipelines: list[Pipeline]) -> dict[str, list[float]]:
    """Print and return PSDB's CPU time over MongoDB's for each query."""
    ratios: dict[str, list[float]] = {"First run": [], "Repeated": []}
    for server in servers:
        restart(server)
    for number, pipeline in enumerate(pipelines):
        print(f"{number:2}", end="")
        for row in ratios.values():
            (ours, found), (theirs, expected) = (run(server, pipeline) for server in servers)
            if found != expected:
                raise SystemExit(f"the answers to query {number} differ")
            row.append(round(ours / theirs, 2))
            print(f"{ours:9.3f} / {theirs:.3f} = {row[-1]:5.2f}", end="")
        print(flush=True)
    for name, row in ratios.items():
        print(f"{name}: mean {statistics.geometric_mean(row):.2f}, worst {max(row)}")
    return ratios


def measure(checkout: Path, mongod: Path, documents: int = DOCUMENTS) -> dict[str, Any]:
    paths = [checkout / "mongodb" / name for name in ("create.txt", "load", "queries.sql")]
    if not all(map(Path.is_file, paths)):
        raise SystemExit(f"{checkout} is not a checkout of ClickBench")
    schema, script, queries = (path.read_text(encoding="utf-8") for path in paths)
    rows = Generator(1).rows(re.findall(r"^(\w+)\.(\w+)", schema, re.MULTILINE))
    raws = list(islice(rows, documents))
    pipelines = list(map(json_util.loads, queries.splitlines()))
    with server_pair(mongod) as servers:
        for server in servers:
            for keys in re.findall(r"createIndex\((.*)\)", script):
                server.client.bench.hits.create_index(list(json.loads(keys).items()))
            load(server.client.bench.hits, raws)
        results = {"With indexes": compare(servers, pipelines)}
        for server in servers:
            server.client.bench.hits.drop_indexes()
        results["Without indexes"] = compare(servers, pipelines)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    parser.add_argument("--mongod", type=Path, help="default: as for bench/versus.py")
    options = parser.parse_args()
    measure(options.checkout, options.mongod or deployments.find_mongod())


if __name__ == "__main__":
    main()
