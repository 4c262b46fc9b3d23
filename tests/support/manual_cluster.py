"""A sharded cluster whose servers are started one by one, and its test data."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from pymongo import MongoClient

from support.backup_kit import good
from support.replication_kit import free_ports
from support.servers import Server

SETS = ("config", "a", "b")


class ByHand:
    """The servers of a cluster that `psdb up` does not manage. Each set has `members` of them."""

    def __init__(self, root, members=1, ports=None, wrapper=(), flags=()):
        self.ports = ports or {name: free_ports(members) for name in SETS}
        self.servers = {}
        for name, ports_of_set in self.ports.items():
            role = "configsvr" if name == "config" else "shardsvr"
            for number, port in enumerate(ports_of_set):
                path = root / f"{name}{number or ''}"
                arguments = [role, "--replSet", name, "--dbpath", str(path), *flags]
                self.servers[path.name] = Server(arguments, path, port)
        self.router = Server(["router", "--configdb", self.host("config"), *flags], root / "router")
        for server in (*self.servers.values(), self.router):
            server.wrapper = wrapper
            if wrapper:  # which must not find the packages in the working directory
                server.program = ("-P", *server.program)

    def host(self, name):
        return f"{name}/{','.join(f'127.0.0.1:{port}' for port in self.ports[name])}"

    def initiate(self):
        shards = [word for name in SETS[1:] for word in ("--shard", self.host(name))]
        router = f"127.0.0.1:{self.router.port}"
        good("initiate", "--configdb", self.host("config"), *shards, "--router", router)

    def kill_primary(self, name):
        """Kill a set's primary, and start it again."""
        with MongoClient([f"127.0.0.1:{port}" for port in self.ports[name]]) as client:
            port = int(client.admin.command("hello")["me"].rpartition(":")[2])
        (server,) = [one for one in self.servers.values() if one.port == port]
        server.kill()
        server.start()

    @contextmanager
    def running(self):
        servers = [*self.servers.values(), self.router]
        with ThreadPoolExecutor() as pool:
            try:
                list(pool.map(Server.start, servers))
                with MongoClient(self.router.uri) as client:
                    yield client
            finally:
                for server in servers:
                    if server.process is not None and server.process.poll() is None:
                        server.kill()


def fill(client, count=100):
    client.admin.command("shardCollection", "shop.o", key={"_id": "hashed"})
    client.shop.o.insert_many({"_id": n, "v": "good"} for n in range(count))


def rows_of(listing):
    return [line.split() for line in listing.splitlines() if line[0].isdigit()]


def good_documents(client):
    return client.shop.o.count_documents({"v": "good"})
