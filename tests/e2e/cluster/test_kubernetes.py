"""The Kubernetes manifests: each pod runs its command and probes in a network namespace."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest
import yaml
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.cluster.namespaces import ROOT, Network, why_not
from psdb.cli import options
from psdb.launch.key_file import write_key

pytestmark = pytest.mark.workload

MANIFEST = ROOT / "examples/kubernetes/psdb.yaml"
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
