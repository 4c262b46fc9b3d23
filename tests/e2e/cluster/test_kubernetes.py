"""The Kubernetes manifests: each pod runs its command and probes in a network namespace."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.namespaces import ROOT, Network, why_not
from e2e.cluster.up import Cluster
from psdb.directory.key_file import write_key
from support.command_lines import parse
from support.replication_kit import free_ports

pytestmark = pytest.mark.long

MANIFEST = ROOT / "examples/kubernetes/psdb.yaml"
GUIDE = ROOT / "docs/guides/containers.md"
NOT_HERE = why_not()


def manifests() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(MANIFEST.read_text()))


def pods(objects: list[dict[str, Any]] | None = None) -> dict[str, dict[str, Any]]:
    """Return the pods as Compose services, keyed by host name."""
    found = {}
    for one in objects or manifests():
        if "template" not in one["spec"]:
            continue
        name, spec = one["metadata"]["name"], one["spec"]
        (container,) = spec["template"]["spec"]["containers"]
        service: dict[str, Any] = {"command": container["command"] + container.get("args", [])}
        if one["kind"] == "Job":
            found[name] = {**service, "restart": "no"}
            continue
        probe = container["readinessProbe"]["exec"]["command"]
        service["healthcheck"] = {"test": ["CMD", *probe]}
        if one["kind"] == "StatefulSet":
            names = [f"{name}-{n}.{spec['serviceName']}" for n in range(spec["replicas"])]
        else:
            names = ["psdb-routers", *(f"{name}-{n}" for n in range(1, spec["replicas"]))]
        found |= dict.fromkeys(names, service)
    return found


def test_the_manifests_are_consistent() -> None:
    found = manifests()
    services = {one["metadata"]["name"]: one["spec"] for one in found if one["kind"] == "Service"}
    labels = []
    for one in found:
        if "template" not in one["spec"]:
            continue
        spec = one["spec"]
        labels.append(spec["template"]["metadata"]["labels"])
        assert spec["template"]["spec"]["securityContext"]["runAsUser"] == 10001  # the image's
        if one["kind"] != "Job":
            assert spec["selector"]["matchLabels"] == labels[-1]
        if one["kind"] == "StatefulSet":
            assert services[spec["serviceName"]]["publishNotReadyAddresses"] is True
    assert all(one["selector"] in labels for one in services.values())
    for service in pods().values():
        assert service["command"][0] == "psdb"
        parse(service["command"][1:])
    assert "--uid 10001" in (ROOT / "Dockerfile").read_text()


def test_a_drained_node_takes_no_majority_and_caches_fit_the_memory_limits() -> None:
    budgets = [one["spec"] for one in manifests() if one["kind"] == "PodDisruptionBudget"]
    sets = [one["spec"] for one in manifests() if one["kind"] == "StatefulSet"]
    assert len(sets) == 3
    for spec in sets:
        assert {"maxUnavailable": 1, "selector": spec["selector"]} in budgets
        pod = spec["template"]["spec"]
        ((rule,),) = pod["affinity"]["podAntiAffinity"].values()
        assert rule["podAffinityTerm"]["labelSelector"] == spec["selector"]
        (container,) = pod["containers"]
        requested = int(container["resources"]["requests"]["memory"].removesuffix("Mi"))
        assert 2 * parse(container["command"][1:]).cacheSizeMB <= requested


def test_a_rollout_outlasts_the_dns_cache_and_an_apply_meets_no_finished_job() -> None:
    for one in manifests():
        if one["kind"] == "StatefulSet":
            assert one["spec"]["minReadySeconds"] > 30
        if one["kind"] == "Deployment":
            (router,) = one["spec"]["template"]["spec"]["containers"]
            assert router["lifecycle"]["preStop"]["sleep"]["seconds"] >= 5
        if one["kind"] == "Job":
            assert one["spec"]["ttlSecondsAfterFinished"] >= 600
            assert one["spec"]["template"]["spec"]["restartPolicy"] == "Never"


def test_the_upgrade_selects_every_server_and_the_routers_last() -> None:
    kinds = ("StatefulSet", "Deployment")
    parts = [one["metadata"]["labels"]["part"] for one in manifests() if one["kind"] in kinds]
    assert f"for part in {' '.join(parts)};" in GUIDE.read_text()
    assert (parts[0], parts[-1]) == ("config", "router")


def test_no_probe_imports_psdb() -> None:
    probes = [
        probe
        for one in manifests()
        for container in one["spec"].get("template", {}).get("spec", {}).get("containers", ())
        for name, probe in container.items()
        if name.endswith("Probe")
    ]
    assert {probe["exec"]["command"][0] for probe in probes} == {"psdb-healthcheck"}
    assert min(probe["periodSeconds"] for probe in probes) >= 10


def test_the_guides_connection_string_keeps_cursors_and_transactions(tmp_path: Any) -> None:
    (uri,) = re.findall(r"`(mongodb://\S+@psdb-router\S+)`", GUIDE.read_text())
    address = urlsplit(uri)
    service = next(one["spec"] for one in manifests() if one["metadata"]["name"] == "psdb-router")
    assert service["sessionAffinity"] == "ClientIP"
    assert {one["port"] for one in service["ports"]} == {27017, address.port}
    assert parse(pods()["psdb-routers"]["command"][1:]).sharedPort == address.port

    # The kernel spreads the connections to one port over both routers, as the Service does.
    (port,) = free_ports(1)
    cluster = Cluster(tmp_path / "data", "--routers", "2", "--sharedPort", str(port))
    with cluster, MongoClient(f"mongodb://127.0.0.1:{port}/?{address.query}") as client:
        orders = client.shop.orders
        orders.insert_many({"_id": n, "sold": 0} for n in range(8))

        def sell(key: int) -> None:
            for _ in range(10):
                assert len(list(orders.find(batch_size=2))) == 8
                with client.start_session() as session, session.start_transaction():
                    for _ in range(2):
                        orders.update_one({"_id": key}, {"$inc": {"sold": 1}}, session=session)

        with ThreadPoolExecutor(8) as threads:
            list(threads.map(sell, range(8)))
        assert orders.distinct("sold") == [20]


@pytest.fixture
def network(tmp_path: Any) -> Iterator[Network]:
    if NOT_HERE is not None:
        pytest.skip(NOT_HERE)
    with Network(tmp_path, pods()) as made:
        yield made


@pytest.mark.timeout(300)
@pytest.mark.long
@pytest.mark.changes_network
def test_a_router_is_ready_only_with_a_working_cluster(network: Network) -> None:
    for service in network.daemons():
        service.start()
    for name in ("psdb-a-0.psdb-a", "psdb-routers"):
        network[name].wait_answers()
        assert not network[name].healthy()
    network["psdb-initiate"].run()
    for service in network.daemons():
        service.wait_healthy()
    with MongoClient(network["psdb-routers"].address) as client:
        client.admin.command("shardCollection", "shop.orders", key={"_id": "hashed"})
        client.shop.orders.insert_many({"_id": n} for n in range(100))
        assert client.shop.orders.count_documents({}) == 100
        shards = {row["shard"] for row in client.config.chunks.find()}
    assert shards == {"a", "b"}


def test_a_member_is_not_restarted_while_it_reads_its_data() -> None:
    sets = [one for one in yaml.safe_load_all(MANIFEST.read_text()) if one["kind"] == "StatefulSet"]
    assert sets
    for one in sets:
        (container,) = one["spec"]["template"]["spec"]["containers"]
        probe = container["startupProbe"]
        assert probe["exec"] == container["livenessProbe"]["exec"]
        assert probe["periodSeconds"] * probe["failureThreshold"] >= 24 * 3600


@pytest.mark.timeout(300)
@pytest.mark.long
@pytest.mark.changes_network
def test_the_secured_overlay_requires_a_login(tmp_path: Any) -> None:
    if reason := NOT_HERE or (shutil.which("kubectl") is None and "needs kubectl"):
        pytest.skip(reason)
    overlay = subprocess.check_output(
        ["kubectl", "kustomize", ROOT / "examples/kubernetes-secured"]
    )
    objects = list(yaml.safe_load_all(overlay))
    services = {
        name: spec | {"volumes": ["secret:/run/secret", "key:/run/psdb"]}
        for name, spec in pods(objects).items()
    }
    (job,) = (one["spec"]["template"]["spec"] for one in objects if one["kind"] == "Job")
    secret = {"username": "ada", "password": "top"}
    services["psdb-initiate"]["environment"] = {
        one["name"]: secret[one["valueFrom"]["secretKeyRef"]["key"]]
        for one in job["containers"][0]["env"]
    }
    with Network(tmp_path, services) as network:
        first = network["psdb-initiate"]
        write_key(key := first.shared_volumes()["/run/secret"] / "key", os.urandom)
        key.chmod(0o644)
        subprocess.run(first.inside(job["initContainers"][0]["command"]), check=True)
        for service in network.daemons():
            service.start()
        first.run()
        for service in network.daemons():
            service.wait_healthy()
        with MongoClient(network["psdb-routers"].address, **secret) as client:
            client.shop.orders.insert_one({})
        for name, port in (("psdb-routers", 27017), ("psdb-a-0.psdb-a", 27018)):
            client = MongoClient(network[name].address, port, directConnection=True)
            with client, pytest.raises(OperationFailure, match="requires authentication"):
                client.shop.orders.find_one()
