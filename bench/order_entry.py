"""An order-entry workload for `bench/versus.py`: several clients that run short transactions.

Clients place orders, take payments, ship the oldest orders and look up a customer's last order.
Every document is found through a compound index, and most transactions write to several
collections. Clients share the stock, so some transactions conflict and are retried.
"""

from __future__ import annotations

import multiprocessing
import random
import statistics
import time
from collections.abc import Callable, Mapping
from multiprocessing.synchronize import Barrier
from typing import Any

from deployments import Deployment
from pymongo import MongoClient, UpdateOne
from pymongo.client_session import ClientSession
from pymongo.database import Database

CLIENTS = 4
ROUNDS = 3
TRANSACTIONS = 150
"""Per client and round."""
PRODUCTS = 5000
CUSTOMERS = 500
"""Per store. Each client serves one store."""
DATABASE = "versus_orders"
STOCK = 10**6

Work = Callable[[Database, ClientSession, int, random.Random], None]
_clients: dict[str, MongoClient] = {}
"""The connections of a worker process, by server."""
_start: Barrier


def _load(db: Database) -> None:
    db.client.drop_database(db)
    db.stores.create_index("store", unique=True)
    db.products.create_index([("region", 1), ("product", 1)], unique=True)
    db.stock.create_index([("product", 1), ("units", 1)])
    db.customers.create_index([("store", 1), ("customer", 1)], unique=True)
    db.orders.create_index([("store", 1), ("number", 1)], unique=True)
    db.orders.create_index([("store", 1), ("customer", 1), ("number", -1)])
    db.unshipped.create_index([("store", 1), ("number", 1)])
    db.create_collection("payments")
    db.stores.insert_many({"store": n, "orders": 0, "takings": 0} for n in range(CLIENTS))
    db.products.insert_many(
        {"region": 0, "product": n, "name": f"product {n}", "price": 1 + n % 97, "text": "x" * 40}
        for n in range(PRODUCTS)
    )
    db.stock.insert_many(
        {"product": n, "units": STOCK, "orders": 0, "shelf": "y" * 200} for n in range(PRODUCTS)
    )
    db.customers.insert_many(
        {"store": store, "customer": n, "name": f"name {n}", "balance": 0, "notes": "z" * 300}
        for store in range(CLIENTS)
        for n in range(CUSTOMERS)
    )


def _place_order(db: Database, s: ClientSession, store: int, rng: random.Random) -> None:
    who = {"store": store, "customer": rng.randrange(CUSTOMERS)}
    wanted = rng.sample(range(PRODUCTS), rng.randint(3, 12))
    counter = db.stores.find_one_and_update(
        {"store": store}, {"$inc": {"orders": 1}}, {"orders": 1}, session=s
    )
    customer = db.customers.find_one(who, {"name": 1}, session=s)
    products = db.products.find(
        {"region": 0, "product": {"$in": wanted}}, {"_id": 0, "product": 1, "price": 1}, session=s
    )
    lines = [{**product, "units": rng.randint(1, 9)} for product in products]
    taken = [
        UpdateOne(
            {"product": line["product"], "units": {"$gte": line["units"]}},
            {"$inc": {"units": -line["units"], "orders": 1}},
        )
        for line in lines
    ]
    db.stock.bulk_write(taken, session=s)
    order = {"store": store, "number": counter["orders"]}
    db.orders.insert_one({**order, **who, "name": customer["name"], "lines": lines}, session=s)
    db.unshipped.insert_one(order, session=s)


def _pay(db: Database, s: ClientSession, store: int, rng: random.Random) -> None:
    who, amount = {"store": store, "customer": rng.randrange(CUSTOMERS)}, rng.randint(1, 500)
    db.stores.update_one({"store": store}, {"$inc": {"takings": amount}}, session=s)
    db.customers.find_one_and_update(who, {"$inc": {"balance": -amount}}, {"name": 1}, session=s)
    db.payments.insert_one({**who, "amount": amount}, session=s)


def _ship(db: Database, s: ClientSession, store: int, _rng: random.Random) -> None:
    for _ in range(5):
        oldest = db.unshipped.find_one_and_delete({"store": store}, sort=[("number", 1)], session=s)
        if oldest is None:
            return
        order = db.orders.find_one_and_update(
            {"store": store, "number": oldest["number"]},
            {"$set": {"lines.$[].shipped": True}},
            session=s,
        )
        total = sum(line["price"] * line["units"] for line in order["lines"])
        who = {"store": store, "customer": order["customer"]}
        db.customers.update_one(who, {"$inc": {"balance": total}}, session=s)


def _last_order(db: Database, s: ClientSession, store: int, rng: random.Random) -> None:
    who = {"store": store, "customer": rng.randrange(CUSTOMERS)}
    db.customers.find_one(who, {"name": 1, "balance": 1}, session=s)
    db.orders.find_one(who, sort=[("number", -1)], session=s)


MIX: dict[Work, int] = {_place_order: 9, _pay: 8, _ship: 1, _last_order: 2}


def _is_consistent(db: Database) -> bool:
    """Return whether the totals agree, as they do if every transaction was atomic."""

    def total(name: str, value: Any) -> int:
        (row,) = db[name].aggregate([{"$group": {"_id": None, "sum": {"$sum": value}}}])
        return row["sum"]

    return (
        total("stores", "$orders") == db.orders.count_documents({})
        and total("stores", "$takings") == total("payments", "$amount")
        and total("orders", {"$sum": "$lines.units"}) == PRODUCTS * STOCK - total("stock", "$units")
    )


def measure(servers: Mapping[str, Deployment]) -> dict[str, dict[str, Any]]:
    """Return each server's figures, as medians of the rounds. The servers take turns."""
    uris = {name: server.uri for name, server in servers.items()}
    for uri in uris.values():
        with MongoClient(uri) as client:
            _load(client[DATABASE])
    rounds: dict[str, list[dict[str, float]]] = {name: [] for name in uris}
    context = multiprocessing.get_context("spawn")
    with context.Pool(CLIENTS, _connect, (uris, context.Barrier(CLIENTS))) as pool:
        for number in range(ROUNDS + 1):  # the first is a warm-up
            for name, server in servers.items():
                cpu, began = server.cpu_seconds(), time.perf_counter()
                jobs = [(name, store, number) for store in range(CLIENTS)]
                latencies = [each for client in pool.starmap(_work, jobs, 1) for each in client]
                elapsed, cpu = time.perf_counter() - began, server.cpu_seconds() - cpu
                rounds[name].append(
                    {
                        "transactions_per_second": len(latencies) / elapsed,
                        "median_ms": statistics.median(latencies) * 1e3,
                        "p99_ms": statistics.quantiles(latencies, n=100)[-1] * 1e3,
                        "server_cpu_ms": cpu / len(latencies) * 1e3,
                    }
                )
    figures: dict[str, dict[str, Any]] = {}
    for name, (first, *rest) in rounds.items():
        figures[name] = {key: statistics.median(each[key] for each in rest) for key in first}
        with MongoClient(uris[name]) as client:
            figures[name]["consistent"] = _is_consistent(client[DATABASE])
            client.drop_database(DATABASE)
    return figures


def report(figures: Mapping[str, Mapping[str, Any]]) -> None:
    print(f"{f'ORDER ENTRY, {CLIENTS} CLIENTS':28}{'PSDB':>10}{'MongoDB':>10}{'ratio':>8}")
    for key, ours in figures["psdb"].items():
        theirs = figures["mongodb"][key]
        if key == "consistent":
            print(f"  {key:26}{ours!s:>10}{theirs!s:>10}")
        elif theirs:
            print(f"  {key.replace('_', ' '):26}{ours:10.2f}{theirs:10.2f}{ours / theirs:8.2f}")


def _connect(uris: Mapping[str, str], start: Barrier) -> None:
    global _start  # noqa: PLW0603
    _start = start
    _clients.update({name: MongoClient(uri) for name, uri in uris.items()})


def _work(name: str, store: int, number: int) -> list[float]:
    """Run one client's transactions of a round, and return their latencies in seconds."""
    client, latencies = _clients[name], []
    rng = random.Random(f"{store} {number}")
    _start.wait()
    with client.start_session() as session:
        for work in rng.choices(list(MIX), list(MIX.values()), k=TRANSACTIONS):
            seed, began = rng.random(), time.perf_counter()

            def attempt(s: ClientSession, work: Work = work, seed: float = seed) -> None:
                work(client[DATABASE], s, store, random.Random(seed))

            session.with_transaction(attempt)
            latencies.append(time.perf_counter() - began)
    return latencies
