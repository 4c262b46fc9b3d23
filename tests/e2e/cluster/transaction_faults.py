"""A workload of cross-shard transactional transfers, run while processes are killed.

Every transfer for which `with_transaction` returns is applied exactly once, and no error reaches
the application.
"""

from __future__ import annotations

import random
import signal
import threading
import time
from typing import Any

from pymongo.errors import PyMongoError

from e2e.cluster.up import Client, Cluster
from support.waiting import wait_until

ACCOUNTS = 32
WRITERS = 8
PARTIES = ("shard0", "shard1", "config", "mongos")


class Transfers:
    """Eight clients, each with its own session.

    Attributes:
        done: The number of completed transfers.
        errors: The errors that reached the application.
        longest: The duration of the slowest transfer, in seconds.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.done = 0
        self.errors: list[str] = []
        self.longest = 0.0
        self._lock = threading.Lock()
        self._ending = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(number, cluster.client()))
            for number in range(WRITERS)
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def end(self) -> None:
        """Wait for each client to finish its current transfer."""
        self._ending.set()
        for thread in self._threads:
            thread.join(90)
            assert not thread.is_alive(), "a writer hangs"

    def _run(self, number: int, client: Client) -> None:
        chance, accounts = random.Random(number), client.bank.accounts
        with client.start_session() as session:
            while not self._ending.is_set():
                source, target = chance.sample(range(-ACCOUNTS // 2, ACCOUNTS // 2), 2)

                def transfer(session: Any, source: int = source, target: int = target) -> None:
                    for k, money in ((source, -1), (target, 1)):
                        change = {"$inc": {"money": money, "moves": 1}}
                        found = accounts.update_one({"k": k}, change, session=session)
                        assert found.matched_count == 1

                began = time.monotonic()
                try:
                    session.with_transaction(transfer)
                except PyMongoError as error:
                    self.errors.append(repr(error))
                    continue
                with self._lock:
                    self.done += 1
                    self.longest = max(self.longest, time.monotonic() - began)


def found(client: Client) -> tuple[int, int]:
    """Return the total balance and the number of transfers in one snapshot."""
    with client.start_session(snapshot=True) as session:
        rows = list(client.bank.accounts.find(session=session))
    assert len(rows) == ACCOUNTS
    return sum(row["money"] for row in rows), sum(row["moves"] for row in rows)


def victims(cluster: Cluster) -> dict[str, list[str]]:
    """Return the addresses of each participant."""
    parties: dict[str, list[str]] = {name: cluster.addresses(name) for name in PARTIES[:3]}
    members = {address for addresses in parties.values() for address in addresses}
    parties["mongos"] = [address for address in cluster.pids() if address not in members]
    return {name: addresses for name, addresses in parties.items() if addresses}


def play(cluster: Cluster, rounds: int, seed: int = 0) -> Transfers:
    """Kill a process in each round, usually a primary, and finally check the balances."""
    client, chance = cluster.client(), random.Random(seed)
    client.admin.command("shardCollection", "bank.accounts", key={"k": 1})
    client.admin.command("split", "bank.accounts", middle={"k": 0})
    client.admin.command("moveChunk", "bank.accounts", find={"k": -1}, to="shard0")
    client.admin.command("moveChunk", "bank.accounts", find={"k": 0}, to="shard1")
    client.bank.accounts.insert_many(
        [{"k": k, "money": 0, "moves": 0} for k in range(-ACCOUNTS // 2, ACCOUNTS // 2)]
    )
    transfers = Transfers(cluster)
    transfers.start()
    try:
        for number in range(rounds):
            before = transfers.done
            wait_until(lambda before=before: transfers.done > before + 20, "transfers go on")
            parties = victims(cluster)
            name = list(parties)[number % len(parties)]
            addresses = parties[name]
            primary = None if name == "mongos" else cluster.primary(addresses)
            cluster.signal(primary or chance.choice(addresses), signal.SIGKILL)
            for others in list(parties.values())[:3]:
                wait_until(lambda others=others: cluster.all_serve(others), "all serve")
    finally:
        transfers.end()
    total, moves = wait_until(lambda: found(client), "all accounts")
    assert not transfers.errors, transfers.errors[:5]
    assert (total, moves) == (0, 2 * transfers.done)
    for name in PARTIES[:2]:
        wait_until(
            lambda name=name: cluster.same_data(cluster.addresses(name), "bank"), "equal data"
        )
    return transfers
