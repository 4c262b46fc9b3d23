"""Compares the cost of a request on each topology with MongoDB's, under several clients.

Both servers acknowledge a write after a majority has flushed it. A row gives the CPU time of all
server processes per operation, and the operations per second of the clients, which share the
machine. A ratio is PSDB's figure over MongoDB's. The last lines have the geometric means.
"""

from __future__ import annotations

import argparse
import random
import re
import statistics
import tempfile
from pathlib import Path
from typing import NamedTuple

import deployments
from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.database import Database
from throughput import Round, Work, client_processes

DATABASE = "cluster"
ACCOUNTS = 20_000
BRANCHES = 50
BALANCE = 1000
WARM_UP_SHARE = 0.2
"""The unmeasured time before each row, in which connections and caches fill, over the measured."""
_TOTAL = {"$group": {"_id": None, "sum": {"$sum": "$balance"}}}
_VISIT = {"$inc": {"visits": 1}}


def find_by_key(db: Database, rng: random.Random) -> None:
    assert db.accounts.find_one({"owner": rng.randrange(ACCOUNTS)})


def find_by_index(db: Database, rng: random.Random) -> None:
    assert db.accounts.find_one({"mail": f"user{rng.randrange(ACCOUNTS)}@example.com"})


def sorted_page(db: Database, rng: random.Random) -> None:
    page = db.accounts.find({"branch": rng.randrange(BRANCHES)}).sort("opened", -1).limit(20)
    assert len(list(page)) == 20


def group(db: Database, rng: random.Random) -> None:
    assert list(db.accounts.aggregate([{"$match": {"branch": rng.randrange(BRANCHES)}}, _TOTAL]))


def lookup(db: Database, rng: random.Random) -> None:
    join = {"from": "branches", "localField": "branch", "foreignField": "_id", "as": "office"}
    match = {"$match": {"branch": rng.randrange(BRANCHES)}}
    pipeline = [match, {"$sort": {"opened": -1}}, {"$limit": 10}, {"$lookup": join}]
    assert len(list(db.accounts.aggregate(pipeline))) == 10


def _event(rng: random.Random) -> dict[str, object]:
    return {"owner": rng.randrange(ACCOUNTS), "text": "some text of an event", "n": rng.random()}


def insert_one(db: Database, rng: random.Random) -> None:
    db.events.insert_one(_event(rng))


def update_by_key(db: Database, rng: random.Random) -> None:
    assert db.accounts.update_one({"owner": rng.randrange(ACCOUNTS)}, _VISIT).modified_count


def find_and_modify(db: Database, rng: random.Random) -> None:
    change = {"$set": {"seen": rng.random()}}
    assert db.accounts.find_one_and_update({"owner": rng.randrange(ACCOUNTS)}, change)


def update_by_id(db: Database, rng: random.Random) -> None:
    assert db.accounts.update_one({"_id": rng.randrange(ACCOUNTS)}, _VISIT).modified_count


def insert_unordered(db: Database, rng: random.Random) -> None:
    db.events.insert_many([_event(rng) for _ in range(100)], ordered=False)


def insert_ordered(db: Database, rng: random.Random) -> None:
    db.events.insert_many([_event(rng) for _ in range(20)])


def read_many(db: Database, rng: random.Random) -> None:
    assert len(list(db.accounts.find({"branch": {"$in": rng.sample(range(BRANCHES), 5)}}))) == 2000


def transfer(db: Database, rng: random.Random) -> None:
    owners = rng.sample(range(ACCOUNTS), 2)

    def statements(session: ClientSession) -> None:
        for owner, amount in zip(owners, (-1, 1), strict=True):
            db.accounts.update_one({"owner": owner}, {"$inc": {"balance": amount}}, session=session)

    with db.client.start_session() as session:
        session.with_transaction(statements)


WORK: dict[str, Work] = {
    "find_one by shard key": find_by_key,
    "find_one by another index": find_by_index,
    "sorted page of 20": sorted_page,
    "$group of 400": group,
    "$lookup for 10": lookup,
    "insert_one": insert_one,
    "update_one by shard key": update_by_key,
    "findAndModify by shard key": find_and_modify,
    "update_one by _id, without the shard key": update_by_id,
    "insert_many of 100, unordered": insert_unordered,
    "insert_many of 20, ordered": insert_ordered,
    "read 2,000 documents": read_many,
    "transfer in a transaction": transfer,
}


class Sample(NamedTuple):
    cpu_micros: float
    per_second: float


def load(uri: str, *, is_sharded: bool) -> None:
    """Create the collections. Sharded ones have a hashed key."""
    rng = random.Random(1)
    with MongoClient(uri) as client:
        db = client[DATABASE]
        for name in ("accounts", "events") if is_sharded else ():
            client.admin.command("shardCollection", f"{DATABASE}.{name}", key={"owner": "hashed"})
        for first in range(0, ACCOUNTS, 2000):
            accounts = [_account(number, rng) for number in range(first, first + 2000)]
            db.accounts.insert_many(accounts, ordered=False)
        db.branches.insert_many({"_id": n, "city": f"city {n}"} for n in range(BRANCHES))
        for key in ("owner", "mail", [("branch", 1), ("opened", -1)]):
            db.accounts.create_index(key)


def _account(number: int, rng: random.Random) -> dict[str, object]:
    return {
        "_id": number,
        "owner": number,
        "branch": number % BRANCHES,
        "balance": BALANCE,
        "mail": f"user{number}@example.com",
        "opened": rng.randrange(10**6),
        "notes": [rng.randbytes(20).hex() for _ in range(5)],
    }


def sample(
    run: Round, name: str, server: deployments.Deployment, work: Work, seconds: float
) -> Sample:
    run(name, work, seconds * WARM_UP_SHARE)
    before = server.cpu_seconds()
    count = len(run(name, work, seconds))
    return Sample((server.cpu_seconds() - before) / count * 1e6, count / seconds)


def compare(topology: str, options: argparse.Namespace, directory: Path) -> str:
    """Print the rows of one topology, and return its summary."""
    auth, costs, rates = options.auth, [], []
    with (
        deployments.psdb(topology, directory / "psdb", options.checkout, auth=auth) as psdb,
        deployments.mongodb(topology, directory / "mongodb", options.mongod, auth=auth) as mongodb,
    ):
        servers = {"psdb": psdb, "mongodb": mongodb}
        uris = {name: _with_majority(server.uri) for name, server in servers.items()}
        for uri in uris.values():
            load(uri, is_sharded=topology.startswith("sharded"))
        print(
            f"\n| {topology}, {options.clients} clients | CPU, µs: PSDB | MongoDB | Ratio", end=""
        )
        print(" | Per second: PSDB | MongoDB | Ratio |\n|---|--:|--:|--:|--:|--:|--:|")
        with client_processes(uris, DATABASE, options.clients) as run:
            for title in filter(re.compile(options.only).search, WORK):
                pair = [
                    sample(run, *each, WORK[title], options.seconds) for each in servers.items()
                ]
                cpu, rate = zip(*pair, strict=True)
                costs.append(cpu[0] / cpu[1])
                rates.append(rate[0] / rate[1])
                cells = (f"{a:.0f} | {b:.0f} | {a / b:.2f}" for a, b in (cpu, rate))
                print(f"| {title} | {' | '.join(cells)} |", flush=True)
        for uri in uris.values():
            with MongoClient(uri) as client:
                total = next(client[DATABASE].accounts.aggregate([_TOTAL]))["sum"]
            assert total == BALANCE * ACCOUNTS, "the transfers have changed the total balance"
        memory = psdb.resident_mib() / mongodb.resident_mib()
    cost, rate = map(statistics.geometric_mean, (costs, rates))
    return (
        f"{topology}: server CPU {cost:.2f}, worst row {max(costs):.2f}, "
        f"operations per second {rate:.2f}, resident memory {memory:.2f}"
    )


def _with_majority(uri: str) -> str:
    return f"{uri}&w=majority" if "?" in uri else f"{uri.rstrip('/')}/?w=majority"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("topologies", nargs="+", choices=deployments.TOPOLOGIES)
    add("--auth", action="store_true", help="use a key file and a user with the role root")
    add("--clients", type=int, default=4)
    add("--seconds", type=float, default=2, help="the measured time of a row on each server")
    add("--only", default="", metavar="REGEX", help="select rows")
    add("--mongod", type=Path, help="default: version 7.0 from PATH, or installed by micromamba")
    add("--checkout", type=Path, help="measure the PSDB of another checkout with its own .venv")
    options = parser.parse_args()
    if not any(re.search(options.only, title) for title in WORK):
        parser.error("--only selects no row")
    options.mongod = options.mongod or deployments.find_mongod()
    options.checkout = options.checkout and options.checkout.resolve()
    summaries = []
    for topology in options.topologies:
        # The system's temporary directory may be a memory file system.
        with tempfile.TemporaryDirectory(dir=Path(__file__).parent) as directory:
            summaries.append(compare(topology, options, Path(directory)))
    print("", *summaries, sep="\n")


if __name__ == "__main__":
    main()
