"""compose.yaml: each service runs its command in a network namespace and serves a client."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from e2e.cluster.namespaces import ROOT, Network, Service, read_compose, why_not
from psdb.container import user
from support.command_lines import parse
from support.sources import PACKAGES
from support.waiting import wait_until

COMPOSE = ROOT / "compose.yaml"
THIRD = ROOT / "compose.third-shard.yaml"
WAIT_SECONDS = 60
NOT_HERE = why_not()


def test_every_service_has_a_valid_command() -> None:
    services = read_compose(COMPOSE, THIRD)
    waited_for = {
        name
        for one in (read_compose(COMPOSE), services)
        for service in one.values()
        if isinstance(service.get("depends_on"), dict)
        for name, how in service["depends_on"].items()
        if how == {"condition": "service_completed_successfully"}
    }
    for name, service in services.items():
        program, *arguments = service["command"]
        assert program == "psdb"
        parse(arguments)
        if str(service["restart"]) == "no":
            # `up --wait` waits for a one-off service only if another service depends on its
            # completion.
            assert service["healthcheck"] == {"disable": True}
            assert name in waited_for
            continue
        assert ("--ready" in service["healthcheck"]["test"]) == name.startswith("router")
        if "--dbpath" in arguments:
            assert service["volumes"] == [f"{name}:/data/db"]
            assert arguments[arguments.index("--dbpath") + 1] == "/data/db"
    assert sorted(services) == [
        "a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2", "c3", "config1", "config2", "config3",
        "init", "init-c", "router1", "router2",
    ]  # fmt: skip


def test_one_service_builds_the_image_and_the_caches_fit_one_machine() -> None:
    services = read_compose(COMPOSE, THIRD)
    assert [name for name, service in services.items() if "build" in service] == ["config1"]
    assert {service["pull_policy"] for service in services.values()} == {"never"}
    members = [service["command"][1:] for service in services.values() if "volumes" in service]
    assert sum(parse(command).cacheSizeMB for command in members) == 3 * 64 + 9 * 256


def test_the_image_has_every_package_and_can_drop_root() -> None:
    text = (ROOT / "Dockerfile").read_text()
    directories = {path.relative_to(ROOT).parts[0] for path in PACKAGES.values()}
    copied = re.findall(r"^COPY (\w+) \1$", text, re.MULTILINE)
    assert sorted(copied) == sorted(directories)
    assert tuple(re.findall(r"useradd .* (\w+) \\", text)) == user.NAMES
    assert 'ENTRYPOINT ["python", "-P", "-m", "psdb.container"]' in text


def test_the_build_needs_no_buildkit_and_slim_needs_no_node() -> None:
    text = (ROOT / "Dockerfile").read_text()
    assert not re.search(
        r"^RUN --|^COPY .*--(?!from=)|<<|--start-interval|TARGETARCH", text, re.MULTILINE
    )
    assert text.index(" AS slim") < text.index("FROM ${NODE_IMAGE}")


def test_no_service_leaves_an_anonymous_volume_or_an_unbounded_log() -> None:
    for service in read_compose(COMPOSE, THIRD).values():
        named = [volume.split(":")[1] for volume in service.get("volumes", ())]
        assert sorted(named + service["tmpfs"]) == ["/data/configdb", "/data/db"]
        assert service["logging"]["options"]["max-size"]
        assert all("${PSDB_" in port for port in service.get("ports", ()))


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    if NOT_HERE is not None:
        pytest.skip(NOT_HERE)
    with Network(tmp_path_factory.mktemp("compose"), read_compose(COMPOSE)) as made:
        for service in made.daemons():
            service.start()
        made["router1"].wait_answers()
        assert not made["router1"].healthy()  # the router responds, but cannot serve clients yet
        made["init"].run()
        for service in made.daemons():
            service.wait_healthy()
        yield made


@pytest.fixture
def client(network: Network) -> Iterator[MongoClient[Any]]:
    hosts = [f"{network[name].address}:27017" for name in ("router1", "router2")]
    with MongoClient(hosts, serverSelectionTimeoutMS=20_000) as made:
        yield made


def primary_of(network: Network, *names: str) -> Service:
    """Return the service that is the primary of a set, once there is one."""

    def look() -> Service | None:
        for name in names:
            address = network[name].address
            with MongoClient(
                address, directConnection=True, serverSelectionTimeoutMS=500, port=27018
            ) as direct:
                try:
                    if direct.admin.command("hello").get("isWritablePrimary"):
                        return network[name]
                except PyMongoError:
                    continue
        return None

    found: Service = wait_until(look, f"a primary of {names}", seconds=WAIT_SECONDS, interval=0.1)
    return found


@pytest.mark.timeout(300)
@pytest.mark.long
@pytest.mark.changes_network
def test_a_cluster_of_services(network: Network, client: MongoClient[Any]) -> None:
    # Initialisation is idempotent.
    network["init"].run()
    assert [row["_id"] for row in client.admin.command("listShards")["shards"]] == ["a", "b"]

    client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"})
    orders = client.shop.orders
    orders.insert_many({"_id": n, "v": n} for n in range(300))
    shards = [row["shard"] for row in client.config.chunks.find({}, {"shard": 1})]
    assert sorted(set(shards)) == ["a", "b"]
    assert orders.count_documents({}) == 300

    # A primary dies: the driver's retries hide it. It comes back by itself.
    victim = primary_of(network, "a1", "a2", "a3")
    victim.kill()
    for n in range(300, 330):
        orders.insert_one({"_id": n, "v": n})
    assert orders.count_documents({}) == 330
    victim.start()
    victim.wait_healthy()

    # Writes continue while one service is partitioned, and it catches up afterward.
    cut = primary_of(network, "b1", "b2", "b3")
    cut.cut_off()
    try:
        for n in range(330, 360):
            wait_until(
                (
                    lambda n=n: (
                        orders.update_one({"_id": n}, {"$set": {"v": n}}, upsert=True).acknowledged
                    )
                ),
                f"insert {n}",
                seconds=WAIT_SECONDS,
                interval=0.1,
            )
    finally:
        cut.plug_in()
    assert orders.count_documents({}) == 360
    cut.wait_healthy()

    # A router and a config server stop cleanly and start again.
    for name in ("router1", "config1"):
        assert network[name].stop() == 0
        assert orders.find_one({"_id": 7}) == {"_id": 7, "v": 7}
        network[name].start()
        network[name].wait_healthy()


@pytest.mark.timeout(300)
@pytest.mark.long
@pytest.mark.changes_network
def test_a_third_shard_joins(network: Network, client: MongoClient[Any]) -> None:
    added = [
        network.declare(name, spec)
        for name, spec in read_compose(THIRD).items()
        if "command" in spec
    ]
    for service in added:
        service.connect()
    network.write_hosts()
    for service in added:
        if str(service.spec["restart"]) != "no":
            service.start()
    network["init-c"].run()
    assert [row["_id"] for row in client.admin.command("listShards")["shards"]] == ["a", "b", "c"]
    client.admin.command("shardCollection", "shop.third", key={"_id": "hashed"})
    client.shop.third.insert_many({"_id": n} for n in range(200))
    assert client.shop.third.count_documents({}) == 200


@pytest.mark.timeout(120)
@pytest.mark.long
@pytest.mark.changes_network
def test_mongosh_sees_the_shards(network: Network, client: MongoClient[Any]) -> None:
    import subprocess

    mongosh = ROOT / "node_modules/.bin/mongosh"
    if not mongosh.exists():
        pytest.skip("mongosh is not installed (see tests/tools.sh)")
    client.admin.command("shardCollection", "shop.listed", key={"_id": 1})
    uri = f"mongodb://{network['router2'].address}:27017/shop"
    run = subprocess.run(
        [str(mongosh), uri, "--quiet", "--eval", "sh.status()"],
        capture_output=True,
        text=True,
        timeout=90,
    )
    assert run.returncode == 0, run.stderr
    for text in ("shardingVersion", "a/a1:27018,a2:27018,a3:27018", "shop.listed"):
        assert text in run.stdout
