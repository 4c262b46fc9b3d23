"""The Kubernetes manifests: each pod runs its command and probes in a network namespace."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from pymongo import MongoClient

from e2e.cluster.namespaces import ROOT, Network, why_not
from psdb.cli import options

pytestmark = pytest.mark.workload

MANIFEST = ROOT / "examples/kubernetes/psdb.yaml"
NOT_HERE = why_not()


def manifests() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(MANIFEST.read_text()))


def pods() -> dict[str, dict[str, Any]]:
    """Return the pods as Compose services, keyed by host name."""
    found = {}
    for one in manifests():
        if "template" not in one["spec"]:
            continue
        name, spec = one["metadata"]["name"], one["spec"]
        (container,) = spec["template"]["spec"]["containers"]
        service: dict[str, Any] = {"command": container["command"]}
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
        options.parse(service["command"][1:])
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
        assert 2 * options.parse(container["command"][1:]).cacheSizeMB <= requested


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
