"""A deployment with a continuous backup, and an S3 server for it."""

import re
import subprocess
import urllib.request
from contextlib import contextmanager
from itertools import count

from pymongo import MongoClient

import psdb
from e2e.cluster.up import Cluster
from support import downloads
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.replication_kit import free_ports
from support.waiting import wait_until

SECRET = "a-secret-of-the-bucket"
_COPIES = count()
_LOCAL = ("-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0")


class Site:
    """A data directory and the destination of its backup."""

    def __init__(self, directory, destination=None):
        self.path = directory / "data"
        self.destination = str(destination or directory / "backup")

    @contextmanager
    def running(self, *flags, path=None, backs_up=True, **login):
        flags += ("--backupTo", self.destination) if backs_up else ()
        self.server = Cluster(path or self.path, *flags)
        with self.server, MongoClient(self.server.uri, **login) as self.client:
            yield self.client

    def listing(self):
        """Return the first and last time of each stretch, by the name of its history."""
        blocks = tool("backup", self.destination, "--list")[1].split("--history ")[1:]
        return {one.split()[0]: re.findall(r"from (\S+) .* until (\S+)", one) for one in blocks}

    def write(self, *ids):
        """Insert documents, and wait until they can be restored."""
        with self.client.start_session() as session:
            self.client.shop.o.insert_many(({"_id": one} for one in ids), session=session)
            time = session.operation_time

        def is_listed():
            ends = (last for stretches in self.listing().values() for _, last in stretches)
            return any(tuple(map(int, one.split(":"))) > (time.time, time.inc) for one in ends)

        wait_until(is_listed, "the write is stored", interval=0.2)

    def restore(self, *flags):
        copy = self.path.parent / f"copy{next(_COPIES)}"
        return copy, *tool("restore", self.destination, "--dbpath", str(copy), *flags)

    def restored(self, *flags):
        """Return the documents of a restore."""
        copy = self.path.parent / f"copy{next(_COPIES)}"
        good("restore", self.destination, "--dbpath", str(copy), *flags)
        with psdb.open(copy, read_only=True) as client:
            return sorted(client.shop.o.distinct("_id"))

    def refusal(self, *flags):
        copy, code, said = self.restore(*flags)
        assert (code, list(copy.glob("*"))) == (1, []), said
        return said


@contextmanager
def s3_server(directory, monkeypatch):
    """Run SeaweedFS with the bucket `backups`, and yield its process."""
    weed = downloads.conda_programs("seaweedfs", "seaweedfs") / "weed"
    names = [
        f"{one}.port{grpc}" for one in ("master", "volume", "filer", "s3") for grpc in ("", ".grpc")
    ]
    ports = dict(zip(names, free_ports(len(names)), strict=True))
    endpoint = f"http://127.0.0.1:{ports['s3.port']}"
    variables = {"ACCESS_KEY_ID": "psdb", "SECRET_ACCESS_KEY": SECRET, "ENDPOINT": endpoint}
    for name, value in variables.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    directory.mkdir()
    command = [weed, "server", "-s3", "-ip", "127.0.0.1", f"-dir={directory}", *_LOCAL]
    command += [f"-{name}={port}" for name, port in ports.items()]
    with (directory / "log").open("w") as log, subprocess.Popen(command, stderr=log) as process:
        try:
            bucket = f"http://127.0.0.1:{ports['filer.port']}/buckets/backups/"
            create = urllib.request.Request(bucket, method="POST")
            wait_until(lambda: urllib.request.urlopen(create), "the filer runs", interval=0.2)
            wait_until(
                lambda: "has no" in tool("backup", "s3://backups", "--list")[1], interval=0.5
            )
            yield process
        finally:
            process.kill()
