"""compose.auth.yaml: its services run in network namespaces, and serve nothing without a login."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.namespaces import ROOT, Network, interpolate, read_compose, why_not
from psdb_store.files import secured_mark
from support.backup_kit import good
from support.command_lines import parse
from support.waiting import wait_until

OPEN = [ROOT / "compose.yaml"]
SECURED = [*OPEN, ROOT / "compose.auth.yaml"]
THIRD = ROOT / "compose.third-shard.yaml"
WITH_THIRD = [*SECURED, THIRD, ROOT / "compose.third-shard.auth.yaml"]
VARIABLE = "MONGO_INITDB_ROOT_PASSWORD"
PASSWORD = "c0rrect horse:@/$"
KEY = ["--keyFile", "/run/psdb/cluster.key"]
ENFORCED = ["--auth", *KEY, "--setParameter", "enableLocalhostAuthBypass=false"]
SUFFIXES = {
    "configsvr": [*ENFORCED, "--markSecured"],
    "shardsvr": [*ENFORCED, "--markSecured"],
    "router": ENFORCED,
    "initiate": KEY,
}
PORTS = {"configsvr": 27019, "shardsvr": 27018, "router": 27017}
LOCAL_USER = """
import sys, pymongo
client = pymongo.MongoClient(port=int(sys.argv[1]), directConnection=True)
print(client.admin.command("createUser", "x", pwd="x", roles=["root"], check=False)["code"])
"""


def test_the_overrides_add_only_authentication():
    secured = read_compose(*WITH_THIRD)
    key = secured.pop("key")
    assert key["volumes"] == ["key:/run/psdb"]
    plain = read_compose(*OPEN, THIRD)
    assert secured.keys() == plain.keys()
    for name, service in secured.items():
        command = plain[name]["command"]
        assert service["command"] == command + SUFFIXES[command[1]]
        parse(service["command"][1:])
        assert service["volumes"] == [*plain[name].get("volumes", ()), "key:/run/psdb:ro"]
        assert ("environment" in service) == (name == "init")
        if command[1] != "initiate":
            assert service["depends_on"]["key"] == {"condition": "service_completed_successfully"}


@pytest.mark.parametrize("shell", [{}, {VARIABLE: ""}])
def test_compose_refuses_to_start_without_a_password(shell):
    text = read_compose(*SECURED)["init"]["environment"][VARIABLE]
    with pytest.raises(AssertionError, match="password of the administrator"):
        interpolate(text, shell)


@pytest.fixture
def network(tmp_path):
    if reason := why_not():
        pytest.skip(reason)
    with Network(tmp_path, read_compose(*WITH_THIRD)) as made:
        made.shell[VARIABLE] = PASSWORD
        yield made


def recreate(network, files):
    """Do what `docker compose up` does first: replace the services that have changed."""
    services = read_compose(*files)
    changed = [network[name] for name, spec in services.items() if network[name].spec != spec]
    for service in changed:
        assert service.stop() == 0
        service.spec = services[service.name]
    return [network[name] for name in services]


def up(network, files):
    """Return the output of `init`."""
    services = recreate(network, files)
    network["init"].log.unlink(missing_ok=True)
    if network["key"] in services:
        network["key"].run()
    daemons = [service for service in services if service in network.daemons()]
    for service in daemons:
        if service.process is None:
            service.start()
    for service in services:
        if service.name.startswith("init"):
            service.run()
    for service in daemons:
        service.wait_healthy()
    return network["init"].text()


def down(network):
    assert {service.stop() for service in network.daemons()} == {0}


def client_of(network, password=PASSWORD):
    return MongoClient(network["router2"].address, username="root", password=password)


def fill(client):
    client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"})
    client.shop.orders.insert_many({"_id": n} for n in range(200))


def count(network):
    with client_of(network) as client:
        return client.shop.orders.count_documents({})


def assert_closed(network):
    """Check the port of every running server, from outside and from its own loopback."""
    for service in network.daemons():
        if service.process is None:
            continue
        port = PORTS[service.command[1]]
        with MongoClient(service.address, port, directConnection=True) as client:
            for name in ("shop.orders", "config.shards", "admin.system.users", "local.oplog.rs"):
                db, collection = name.split(".", 1)
                with pytest.raises(OperationFailure) as refusal:
                    client[db][collection].find_one()
                assert refusal.value.code == 13
        if service.name.endswith("1"):
            command = service.inside([sys.executable, "-c", LOCAL_USER, str(port)])
            assert subprocess.check_output(command, text=True) == "13\n"


def assert_no_secret_shows(network):
    key = (network.directory / "volumes/key/cluster.key").read_text().strip()
    assert len(key) == 64
    for service in network.services.values():
        shown = service.text() + str(service.spec)
        if service in network.daemons() and service.process is not None:
            shown += str(psutil.Process(service.process.pid).cmdline())
        assert key not in shown
        assert PASSWORD not in shown
    return key


@pytest.mark.timeout(600)
@pytest.mark.long
@pytest.mark.changes_network
def test_a_new_cluster_restarts_grows_and_is_restored(network, tmp_path):
    assert "the user root was created" in up(network, SECURED)
    with client_of(network) as client:
        fill(client)
    assert_closed(network)
    key = assert_no_secret_shows(network)

    down(network)
    network.shell[VARIABLE] = "wrong"
    assert "the user root exists with another password" in up(network, SECURED)
    with client_of(network, "wrong") as client, pytest.raises(OperationFailure) as refusal:
        client.shop.orders.find_one()
    assert refusal.value.code == 18
    assert count(network) == 200

    login = ("--username", "root", "--password", PASSWORD)
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"
    good("backup", backup, "--uri", f"mongodb://{network['router1'].address}", *login)
    network.shell[VARIABLE] = PASSWORD
    assert "the user root already exists" in up(network, WITH_THIRD)
    with client_of(network) as client:
        assert [row["_id"] for row in client.config.shards.find()] == ["a", "b", "c"]
    assert_closed(network)
    assert assert_no_secret_shows(network) == key

    good("restore", backup, "--dbpath", str(restored))
    down(network)
    shutil.rmtree(network.directory / "volumes")
    for service in network.daemons():
        shutil.rmtree(service.data)
        service.data.mkdir()
    for name in ("config", "a", "b"):
        shutil.copytree(restored / name, network[f"{name}1"].data, dirs_exist_ok=True)
    assert "the user root already exists" in up(network, SECURED)
    assert count(network) == 200
    assert_closed(network)


@pytest.mark.timeout(600)
@pytest.mark.long
@pytest.mark.changes_network
def test_an_existing_cluster_is_secured_and_stays_so(network):
    up(network, OPEN)
    with MongoClient(network["router1"].address) as client:
        fill(client)
        client.shop.command("createUser", "app", pwd="app", roles=["readWrite"])
    assert "the user root was created" in up(network, SECURED)
    assert count(network) == 200
    with MongoClient(f"mongodb://app:app@{network['router1'].address}/shop") as client:
        assert client.shop.orders.count_documents({}) == 200
    assert_closed(network)

    # The guide's upgrade replaces one server at a time.
    for name in ("config1", "a1", "router2"):
        assert network[name].stop() == 0
        network[name].start()
        ready = ["psdb", "ping", "--ready", f"127.0.0.1:{PORTS[network[name].command[1]]}"]
        wait_until(lambda name=name, ready=ready: succeeds(network[name], ready), name, seconds=60)
    assert count(network) == 200

    # The second file is forgotten.
    members = [one for one in recreate(network, OPEN) if "--dbpath" in one.command]
    for service in members:
        service.start()
    for service in members:
        assert service.process.wait(60) == 2
        service.stop()
        assert f"--no-deps {service.name} rm /data/db/auth.required`" in service.text()
    up(network, SECURED)
    assert count(network) == 200

    down(network)
    for service in members:
        assert succeeds(service, ["rm", f"/data/db/{secured_mark.NAME}"])
    up(network, OPEN)
    with MongoClient(network["router1"].address) as client:
        assert client.shop.orders.count_documents({}) == 200


def succeeds(service, command):
    environment = {"PATH": f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"}
    return not subprocess.run(service.inside(command), env=environment).returncode
