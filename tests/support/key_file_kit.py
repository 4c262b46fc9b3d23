"""Sets up replica sets that authenticate with a key file."""

from __future__ import annotations

from pymongo import MongoClient

from support.waiting import wait_until


def initiate(cluster, name, **options):
    """Initiate a set of one member, and create its user `root`."""
    with MongoClient(cluster.servers[name].uri, directConnection=True, **options) as client:
        members = [{"_id": 0, "host": f"127.0.0.1:{cluster.ports[name][0]}"}]
        config = {"_id": name, "members": members, "configsvr": name == "config"}
        client.admin.command("replSetInitiate", config)
        wait_until(lambda: client.admin.command("hello")["isWritablePrimary"])
        client.admin.command("createUser", "root", pwd="p", roles=["root"])


def key_flags(directory):
    (key := directory / "key").write_text("thekeyofthiscluster")
    key.chmod(0o600)
    return ["--keyFile", str(key)]
