"""An application that runs through the outage of one part of a cluster with authentication.

The cluster is started with MongoDB's command lines, so the same run works on MongoDB:

    PYTHONPATH=tests .venv/bin/python -m e2e.cluster.outages --seconds 120 [--mongodb DIRECTORY]
"""

from __future__ import annotations

import argparse
import signal
import subprocess
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from pymongo import MongoClient
from pymongo.errors import PyMongoError
from pymongo.read_concern import ReadConcern

from support.replication_kit import free_ports
from support.servers import Launched
from support.waiting import wait_until

ROOT_USER, APP_USER = ({"username": name, "password": "secret"} for name in ("root", "app"))
SETS = {"config": 3, "a": 1, "b": 1, "c": 1}
"""The application uses `b` and `c`. The first shard, `a`, has other chunks of its collections."""
ACCOUNTS = (100, 200)
"""The key of one account on `b`, and of one on `c`."""
WAIT_SECONDS = 120


class MongoProcess(Launched):
    """A server of real MongoDB, from the directory `programs`."""

    programs = Path()

    def start(self):
        self.dbpath.mkdir(parents=True, exist_ok=True)
        program, *flags = self.arguments
        if program == "mongod":
            flags += ["--oplogSize=50", "--wiredTigerCacheSizeGB=0.25"]
        command = [self.programs / program, *flags, f"--port={self.port}", "--nounixsocket"]
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen(command, stdout=log)


class Cluster:
    """Three config servers, three shards and two routers, with users and data."""

    def __init__(self, root, make=Launched, router_flags=()):
        key = root / "key"
        key.write_text("the0key0of0this0cluster")
        key.chmod(0o600)
        ports = iter(free_ports(sum(SETS.values()) + 2))

        def server(name, *arguments):
            return make([*arguments, "--keyFile", str(key)], root / name, next(ports))

        def member(name, number):
            role = "--configsvr" if name == "config" else "--shardsvr"
            path = f"{name}{number}"
            return server(path, "mongod", role, "--replSet", name, "--dbpath", str(root / path))

        self.sets = {name: [member(name, n) for n in range(size)] for name, size in SETS.items()}
        flags = ("--configdb", self.host("config"), *router_flags)
        self.routers = [server(f"router{number}", "mongos", *flags) for number in range(2)]
        self.servers = [*(one for group in self.sets.values() for one in group), *self.routers]

    def host(self, name):
        return f"{name}/{','.join(map(address, self.sets[name]))}"

    def client(self, user, routers=None, **options):
        return MongoClient([*map(address, routers or self.routers)], **user, **options)

    def config_primary(self):
        members = self.sets["config"]
        return wait_until(lambda: next(filter(is_primary, members), None), seconds=WAIT_SECONDS)

    @contextmanager
    def running(self):
        try:
            with ThreadPoolExecutor(len(self.servers)) as pool:
                list(pool.map(lambda server: server.start(), self.servers))
                list(pool.map(self._initiate, self.sets))
            self._fill()
            yield self
        finally:
            for server in self.servers:
                if server.process is not None and server.process.poll() is None:
                    server.kill()

    def _initiate(self, name):
        members = [{"_id": n, "host": address(one)} for n, one in enumerate(self.sets[name])]
        for server in self.sets[name]:
            is_primary(server)  # waits until it listens
        with direct(self.sets[name][0]) as client:
            client.admin.command("replSetInitiate", {"_id": name, "members": members})
        wait_until(lambda: any(map(is_primary, self.sets[name])), name, seconds=WAIT_SECONDS)

    def _fill(self):
        with direct(self.routers[0]) as client:
            client.admin.command("createUser", "root", pwd="secret", roles=["root"])
        with self.client(ROOT_USER, self.routers[:1]) as client:
            admin = client.admin.command
            admin("createUser", "app", pwd="secret", roles=[{"role": "readWrite", "db": "shop"}])
            for name in "abc":
                admin("addShard", self.host(name))
            admin("balancerStop")
            admin("enableSharding", "shop", primaryShard="b")
            for name in ("accounts", "items"):
                admin("shardCollection", f"shop.{name}", key={"_id": 1})
                for key in ACCOUNTS:
                    admin("split", f"shop.{name}", middle={"_id": key})
                admin("moveChunk", f"shop.{name}", find={"_id": 0}, to="a")
                admin("moveChunk", f"shop.{name}", find={"_id": 200}, to="c")
                client.shop[name].insert_many({"_id": key, "n": 0} for key in (0, *ACCOUNTS))
            client.shop.accounts.create_index("n")
            client.shop.create_collection("orders")
        for server in self.sets["config"]:
            wait_until(lambda one=server: hello(one).get("primary"), seconds=WAIT_SECONDS)


def address(server):
    return f"127.0.0.1:{server.port}"


def direct(server):
    limit = WAIT_SECONDS * 1000
    return MongoClient(address(server), directConnection=True, serverSelectionTimeoutMS=limit)


def hello(server):
    with direct(server) as client:
        return client.admin.command("hello")


def is_primary(server):
    return hello(server)["isWritablePrimary"]


@contextmanager
def _killed(servers):
    for server in servers:
        server.kill()
    yield
    for server in servers:
        server.start()


def another_shard(cluster):
    return _killed(cluster.sets["a"])


def two_config_servers(cluster):
    primary = cluster.config_primary()
    return _killed([primary, next(one for one in cluster.sets["config"] if one is not primary)])


def two_config_secondaries(cluster):
    primary = cluster.config_primary()
    return _killed([one for one in cluster.sets["config"] if one is not primary])


@contextmanager
def hung_config_primary(cluster):
    process = cluster.config_primary().process
    process.send_signal(signal.SIGSTOP)
    yield
    process.send_signal(signal.SIGCONT)


OUTAGES = (another_shard, two_config_servers, two_config_secondaries, hung_config_primary)


class Application:
    """One thread for each kind of request, and one that follows the orders.

    Attributes:
        successes, errors: The counts by kind, and by kind, code and labels.
        slowest: The longest request of each kind, in seconds.
        orders, events: The acknowledged orders, and those that the change stream has reported.
    """

    def __init__(self, cluster):
        self._cluster = cluster
        self._client = cluster.client(APP_USER)
        self._shop = self._client.shop
        self._numbers = count()
        self._stopping, self._done = threading.Event(), threading.Event()
        self.kinds = (self.session, self.transaction, self.join, self.update_many, self.login)
        self.successes, self.errors, self.slowest = Counter(), Counter(), Counter()
        self.orders, self.events = [], []

    def session(self):
        with self._client.start_session() as session:
            order = {"_id": next(self._numbers), "item": ACCOUNTS[1]}
            self._shop.orders.insert_one(order, session=session)
            self.orders.append(order["_id"])
            assert self._shop.orders.find_one(order["_id"], session=session) == order

    def transaction(self):
        def transfer(session):
            found = [
                self._shop.accounts.find_one_and_update(
                    {"_id": key}, {"$inc": {"n": amount}}, session=session
                )
                for key, amount in zip(ACCOUNTS, (-1, 1), strict=True)
            ]
            assert sum(account["n"] for account in found) == 0

        with self._client.start_session() as session:
            session.with_transaction(transfer, ReadConcern("snapshot"))

    def join(self):
        lookup = {"from": "items", "localField": "item", "foreignField": "_id", "as": "items"}
        for order in self._shop.orders.aggregate([{"$limit": 3}, {"$lookup": lookup}]):
            assert [item["_id"] for item in order["items"]] == [order["item"]]

    def update_many(self):
        """A write that no driver retries."""
        result = self._shop.items.update_many({"_id": ACCOUNTS[0]}, {"$inc": {"n": 1}})
        assert result.modified_count == 1

    def login(self):
        with self._cluster.client(APP_USER) as client:
            assert "orders" in client.shop.list_collection_names()

    def _record(self, kind, error):
        details = getattr(error, "details", None) or {}
        code = getattr(error, "code", type(error).__name__)
        self.errors[kind, code, *details.get("errorLabels", ())] += 1

    def _repeat(self, kind):
        while not self._stopping.wait(0.5 if kind == self.login else 0.05):
            start = time.monotonic()
            try:
                kind()
                self.successes[kind.__name__] += 1
            except PyMongoError as error:
                self._record(kind.__name__, error)
            seconds = round(time.monotonic() - start, 1)
            self.slowest[kind.__name__] = max(self.slowest[kind.__name__], seconds)

    def _follow(self, stream):
        """After an error that the driver does not resume, continue from the last token."""
        token = stream.resume_token
        while not self._done.wait(0 if stream else 0.5):
            try:
                stream = stream or self._shop.orders.watch(resume_after=token)
                if event := stream.try_next():
                    self.events.append(event["documentKey"]["_id"])
                token = stream.resume_token
            except PyMongoError as error:
                self._record("stream", error)
                stream = None

    def wait_for_progress(self):
        """Wait until each kind of request has run twice more, so that one began after this call."""
        goal = {kind.__name__: self.successes[kind.__name__] + 2 for kind in self.kinds}
        wait_until(
            lambda: self.successes >= Counter(goal), f"progress {self.errors}", seconds=WAIT_SECONDS
        )

    @contextmanager
    def running(self):
        with self._client, ThreadPoolExecutor(len(self.kinds) + 1) as pool:
            follower = pool.submit(self._follow, self._shop.orders.watch())
            workers = [pool.submit(self._repeat, kind) for kind in self.kinds]
            try:
                yield self
                self._stopping.set()
                for worker in workers:
                    worker.result()
                last = self.orders[-1]
                wait_until(lambda: last in self.events, "the stream ends", seconds=WAIT_SECONDS)
            finally:
                self._stopping.set()
                self._done.set()
            follower.result()


def run_through(cluster, outage, seconds):
    """Run a new application before, during and after an outage, and return it."""
    with cluster.client(ROOT_USER) as client:
        client.shop.orders.delete_many({})
    with Application(cluster).running() as application:
        application.wait_for_progress()
        with outage(cluster):
            time.sleep(seconds)  # the length of the outage
            application.wait_for_progress()
        application.wait_for_progress()
    return application


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=120, help="length of each outage")
    parser.add_argument("--mongodb", type=Path, help="directory of mongod and mongos")
    options = parser.parse_args()
    MongoProcess.programs = options.mongodb
    make = MongoProcess if options.mongodb else Launched
    with tempfile.TemporaryDirectory() as root, Cluster(Path(root), make).running() as cluster:
        for outage in OUTAGES:
            result = run_through(cluster, outage, options.seconds)
            print(outage.__name__)
            print("  successes", dict(result.successes), "\n  slowest", dict(result.slowest))
            print("  errors", dict(result.errors))
            print(f"  all {len(result.orders)} events", result.events == result.orders, flush=True)


if __name__ == "__main__":
    main()
