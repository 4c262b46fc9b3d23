"""A tour of a sharded cluster: routing, two elections, a new shard and a restart, under writes.

`make demo` runs it. It uses only the `psdb` command and PyMongo, and keeps its data in a temporary
directory. The exit code is 1 unless every acknowledged write is found exactly once.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from load_real_data import Document, zip_documents
from pymongo import MongoClient
from pymongo.errors import PyMongoError
from tqdm import tqdm

Client = MongoClient[Document]
PSDB = (sys.executable, "-m", "psdb")
CLIENTS = 4
WAIT_SECONDS_MAX = 180


class Cluster:
    """A `psdb up` with a router, three config servers, and shards of three members."""

    def __init__(self, directory: Path) -> None:
        self.dbpath, self.output = directory / "data", directory / "output.txt"

    def start(self, shards: int) -> None:
        flags = f"--shards {shards} --replicas 3 --configsvrs 3 --port 0 --dashboard".split()
        command = [*PSDB, "up", *flags, "--dbpath", str(self.dbpath)]
        say(f"$ psdb up {' '.join(flags)}")
        with self.output.open("w") as output:
            self.process = subprocess.Popen(command, stdout=output, stderr=output)  # noqa: S603
        self.uri = wait_for("starting", lambda: self.printed("mongodb://"))
        self.dashboard = wait_for("starting the dashboard", lambda: self.printed("#token="))
        say(f"Router: {self.uri}   Dashboard: {self.dashboard}")

    def printed(self, part: str) -> str | None:
        text = self.output.read_text()
        if self.process.poll() is not None:
            sys.exit(f"psdb up failed:\n{text}")
        return next((word for word in text.split() if part in word), None)

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


class Deliveries(ExitStack):
    """Clients that record numbered deliveries to random ZIP codes until the context ends."""

    def __init__(self, uri: str, keys: list[Document]) -> None:
        super().__init__()
        self.acknowledged: list[int] = []
        self.failed: list[int] = []
        self.waits: list[float] = []
        self.numbers, self.stopping = itertools.count(1), threading.Event()
        self.latest_start = [0.0] * CLIENTS
        for n in range(CLIENTS):
            threading.Thread(target=self.write, args=(n, uri, keys), daemon=True).start()
        self.callback(self.stopping.set)

    def write(self, client_number: int, uri: str, keys: list[Document]) -> None:
        with Client(uri, w="majority") as client:
            while not self.stopping.wait(0.02):
                number, began = next(self.numbers), time.monotonic()
                try:  # the driver retries once by itself, and the write takes effect only once
                    key = random.choice(keys)  # noqa: S311
                    client.demo.zips.update_one(key, {"$push": {"deliveries": number}})
                    self.acknowledged.append(number)
                except PyMongoError:
                    self.failed.append(number)
                self.waits.append(time.monotonic() - began)
                self.latest_start[client_number] = began
        self.latest_start[client_number] = float("inf")

    @contextmanager
    def measured(self) -> Iterator[None]:
        """Report what the clients experienced during a step."""
        writes, failures = len(self.waits), len(self.failed)
        yield
        settled = time.monotonic() + 4  # time to write to every shard, and to read the output
        wait_for("writing", lambda: min(self.latest_start) > settled)
        waits, failed = self.waits[writes:], len(self.failed) - failures
        say(f"Clients: {len(waits):,} writes, {failed} failed, longest wait {max(waits):.2f} s")


def say(text: str) -> None:
    tqdm.write(f"   {text}")  # above the progress line
    sys.stdout.flush()


def step(title: str) -> None:
    print(f"\n\x1b[1m{title}\x1b[0m" if sys.stdout.isatty() else f"\n{title}", flush=True)


def wait_for(activity: str, find: Callable[[], Any]) -> Any:
    """Return the first true result of `find`. A terminal shows the elapsed time meanwhile."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    with tqdm(bar_format=f"   {activity}... {{elapsed}}", leave=False, disable=None) as progress:
        while time.monotonic() < deadline:
            with suppress(PyMongoError):
                if found := find():
                    return found
            progress.update()
            time.sleep(0.1)
    sys.exit(f"Timed out while {activity}.")


def shard_the_collection(client: Client, documents: list[Document]) -> None:
    client.admin.command("shardCollection", "demo.zips", key={"state": 1, "_id": 1})
    # The default chunk size of 128 MB would leave so little data on one shard.
    client.admin.command("configureCollectionBalancing", "demo.zips", chunkSize=1)
    middle = {"state": "MS", "_id": ""}
    client.admin.command("split", "demo.zips", middle=middle)
    for shard, key in (("shard0", {"state": "AK", "_id": ""}), ("shard1", middle)):
        client.admin.command("moveChunk", "demo.zips", find=key, to=shard)
    random.shuffle(documents)  # both shards grow evenly, so the balancer has nothing to do yet
    for start in tqdm(range(0, len(documents), 2000), "   loading", leave=False, disable=None):
        client.demo.zips.insert_many(documents[start : start + 2000], ordered=False)
    say(placement(client))


def placement(client: Client) -> str:
    stage = {"$shardedDataDistribution": {}}
    (row,) = client.admin.aggregate([stage, {"$match": {"ns": "demo.zips"}}])
    counts = sorted((each["shardName"], each["numOwnedDocuments"]) for each in row["shards"])
    return "Documents: " + ", ".join(f"{count:,} on {shard}" for shard, count in counts)


def shards_for(client: Client, query: Document) -> list[str]:
    plan = client.demo.zips.find(query).explain()["queryPlanner"]["winningPlan"]
    return sorted(shard["shardName"] for shard in plan["shards"])


def kill_primary(client: Client, name: str) -> None:
    hosts = client.admin.command("getShardMap")["map"][name].partition("/")[2]
    with Client(hosts, replicaSet=name) as members:
        old, term = primary_of(members)
        os.kill(members.admin.command("serverStatus")["pid"], signal.SIGKILL)
        began = time.monotonic()
        say(f"Killed {old}, the primary of {name} in term {term}. psdb up restarts it.")
        wait_for("electing a primary", lambda: primary_of(members)[1] > term)
        seconds, (new, term) = time.monotonic() - began, primary_of(members)
        say(f"Elected {new} in term {term}, which a driver found after {seconds:.2f} s.")


def primary_of(members: Client) -> tuple[str, int]:
    status = members.admin.command("replSetGetStatus")
    return next(row["name"] for row in status["members"] if row.get("self")), status["term"]


def add_shard(cluster: Cluster, client: Client) -> None:
    say("$ psdb scale --shards 3")
    command = [*PSDB, "scale", "--shards", "3", "--dbpath", str(cluster.dbpath)]
    say(subprocess.check_output(command, text=True).splitlines()[0])  # noqa: S603
    shown = set()

    def is_balanced() -> bool:
        status = client.admin.command("balancerCollectionStatus", "demo.zips")
        moves = {"what": "moveChunk.commit", "ns": "demo.zips", "details.to": "shard2"}
        for move in client.config.changelog.find(moves).sort("time"):
            if move["_id"] not in shown:
                shown.add(move["_id"])
                low, high = (str(move["details"][end]["state"]) for end in ("min", "max"))
                say(f"Moved the chunk from {low} to {high}: {move['details']['from']} -> shard2")
        return bool(shown) and status["balancerCompliant"]

    wait_for("balancing", is_balanced)
    say(placement(client))


def verify(documents: list[Document], acknowledged: list[int]) -> None:
    """Exit with an error unless every acknowledged delivery is stored, and none twice."""
    stored = Counter(number for each in documents for number in each.get("deliveries", ()))
    lost = sum(number not in stored for number in acknowledged)
    repeated = sum(count > 1 for count in stored.values())
    say(f"Verified {len(acknowledged):,} acknowledged writes: {lost} lost, {repeated} repeated.")
    if lost or repeated:
        sys.exit("The verification FAILED.")


def show_line(dbpath: Path, client: Client, delivery: int) -> None:
    key = client.demo.zips.find_one({"deliveries": delivery}, {"state": 1})
    for path in sorted(dbpath.glob(f"{shards_for(client, key)[0]}-*/data/demo/zips/*.jsonl")):
        if lines := re.findall(rf'(?m)^.*"deliveries":\[{delivery}\b.*', path.read_text()):
            say(f"Delivery {delivery} in {path}:\n   {lines[-1]}")
            return
    sys.exit(f"No data file contains delivery {delivery}.")


def tour(stack: ExitStack) -> Cluster:
    step("1. Start a router, three config servers, and two shards of three members")
    cluster = Cluster(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="psdb-demo-"))))
    stack.callback(cluster.stop)
    cluster.start(shards=2)
    client = stack.enter_context(Client(cluster.uri))
    documents = zip_documents()
    step(f"2. Shard {len(documents):,} US ZIP codes by state, and start {CLIENTS} writing clients")
    shard_the_collection(client, documents)
    keys = [{"state": each["state"], "_id": each["_id"]} for each in documents]
    with Deliveries(cluster.uri, keys) as deliveries:
        with deliveries.measured():
            for query in ({"state": "CA"}, {"state": "TX"}, {"city": "Springfield"}):
                say(f"find({query}) reaches {' and '.join(shards_for(client, query))}")
        for number, name in enumerate(("shard0", "config"), start=3):
            step(f"{number}. Kill the primary of {name}")
            with deliveries.measured():
                kill_primary(client, name)
        step("5. Add a third shard, and watch the balancer move chunks to it")
        with deliveries.measured():
            add_shard(cluster, client)
        step("6. Restart every server, and look for every acknowledged write")
        with deliveries.measured():
            cluster.stop()
            cluster.start(shards=3)
    wait_for("stopping the clients", lambda: min(deliveries.latest_start) == float("inf"))
    verify(list(client.demo.zips.find({}, {"deliveries": 1})), deliveries.acknowledged)
    show_line(cluster.dbpath, client, deliveries.acknowledged[0])
    return cluster


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--exit", action="store_true", help="do not stay up after the last step")
    stays_up = not parser.parse_args().exit
    for stop_signal in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(stop_signal, signal.default_int_handler)
    with suppress(KeyboardInterrupt), ExitStack() as cleanup:
        running = tour(cleanup)
        if stays_up:
            step("The cluster stays up. Ctrl-C stops it and deletes its data.")
            say(f"Connect with mongosh or .venv/bin/psdb shell: {running.uri}demo")
            running.process.wait()
