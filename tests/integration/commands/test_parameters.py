"""`getParameter` and `setParameter`: the accepted values and their effects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from bson.int64 import Int64

from integration.behaviour import in_process
from integration.behaviour.in_process import Client

Doc = dict[str, Any]
NAN = float("nan")


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with in_process.member() as target:
        yield target.client(0)


def put(client: Client, **parameters: Any) -> Doc:
    return client.ask([("admin", {"setParameter": 1, **parameters})])[0]


def get(client: Client, name: str, spec: Any = 1) -> Any:
    return client.ask([("admin", {"getParameter": spec, name: 1})])[0].get(name)


@pytest.mark.parametrize(
    ("name", "value", "kept"),
    [
        ("quiet", "no", True),
        ("quiet", None, False),
        ("cursorTimeoutMillis", 5.9, Int64(5)),
        ("cursorTimeoutMillis", True, Int64(1)),
        ("cursorTimeoutMillis", Int64(600_000), Int64(600_000)),
        ("syncdelay", Decimal128("1.5"), 1.5),
        ("syncdelay", 60, 60.0),
        ("ttlMonitorSleepSecs", 1.5, 1),
        ("ttlMonitorSleepSecs", 60, 60),
        ("readHedgingMode", "off", "off"),
        ("automationServiceDescriptor", "a", "a"),
        ("logLevel", 9, 5),
        ("logLevel", False, 0),
    ],
)
def test_values_are_coerced(client: Client, name: str, value: Any, kept: Any) -> None:
    assert put(client, **{name: value})["ok"] == 1
    found = get(client, name)
    assert (type(found), found) == (type(kept), kept)


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [
        ("cursorTimeoutMillis", "5", 2),
        ("cursorTimeoutMillis", NAN, 2),
        ("ttlMonitorSleepSecs", 0, 2),
        ("ttlMonitorSleepSecs", 2**40, 2),
        ("syncdelay", True, 2),
        ("syncdelay", NAN, 2),
        ("syncdelay", 3601, 2),
        ("automationServiceDescriptor", 1, 14),
        ("automationServiceDescriptor", "x" * 65, 15),
        ("readHedgingMode", "maybe", 2),
        ("logLevel", -1, 2),
        ("logLevel", "1", 2),
        ("logComponentVerbosity", 1, 14),
        ("logComponentVerbosity", {"none": 1}, 2),
        ("logComponentVerbosity", {"command": {"none": 1}}, 2),
        ("logComponentVerbosity", {"command": -2}, 2),
        ("logComponentVerbosity", {"command": "a"}, 2),
        ("maxSessions", 5, 20),
        ("featureCompatibilityVersion", {"version": "7.0"}, 20),
        ("none", 1, 72),
    ],
)
def test_an_invalid_value_changes_nothing(client: Client, name: str, value: Any, code: int) -> None:
    before = get(client, name)
    assert put(client, **{name: value})["code"] == code
    assert get(client, name) == before


def test_several_parameters_are_set_atomically(client: Client) -> None:
    put(client, ttlMonitorEnabled=True, quiet=False)
    assert put(client, ttlMonitorEnabled=False, none=1)["code"] == 72
    assert get(client, "ttlMonitorEnabled") is True
    assert put(client, ttlMonitorEnabled=False, quiet=True)["was"] is True
    assert (get(client, "ttlMonitorEnabled"), get(client, "quiet")) == (False, True)
    put(client, ttlMonitorEnabled=True, quiet=False)


@pytest.mark.parametrize(
    ("spec", "code"),
    [
        ({"showDetails": "yes"}, 14),
        ({"allParameters": "yes"}, 14),
        ({"none": 1}, 40415),
        ({"allParameters": True, "setAt": 1}, 14),
        ({"allParameters": True, "setAt": "x"}, 2),
        ({"allParameters": False}, 72),
        (1, 72),
    ],
)
def test_options_of_get_parameter(client: Client, spec: Any, code: int) -> None:
    assert client.ask([("admin", {"getParameter": spec})])[0]["code"] == code


def test_set_at_chooses_parameters(client: Client) -> None:
    ask = {"getParameter": {"allParameters": True, "setAt": "runtime"}}
    found = client.ask([("admin", ask)])[0]
    assert "quiet" in found
    assert "maxSessions" not in found
    details = get(client, "maxSessions", {"showDetails": 1})
    assert details == {"value": 1_000_000, "settableAtRuntime": False, "settableAtStartup": True}


def test_log_level_and_component_verbosity_stay_in_sync(client: Client) -> None:
    put(client, logLevel=2)
    assert get(client, "logComponentVerbosity")["verbosity"] == 2
    put(client, logComponentVerbosity={"verbosity": 1, "storage": {"journal": 3}})
    assert get(client, "logLevel") == 1
    assert get(client, "logComponentVerbosity")["storage"]["journal"] == {"verbosity": 3}
    put(client, logComponentVerbosity={"verbosity": 0, "storage": {"journal": -1}})


def lines(client: Client, text: str) -> list[str]:
    log = client.ask([("admin", {"getLog": "global"})])[0]["log"]
    return [line for line in log if text in line]


@pytest.mark.parametrize("setting", [{"logLevel": 1}, {"logComponentVerbosity": {"command": 1}}])
def test_verbosity_enables_debug_lines(client: Client, setting: Doc) -> None:
    def failures() -> int:
        client.ask([("d", {"find": "c", "filter": {"$no": 1}})])
        return len(lines(client, "Assertion while executing command"))

    before = failures()
    assert put(client, **setting)["ok"] == 1
    assert failures() == before + 1
    assert lines(client, '"command":"find"')
    put(client, logComponentVerbosity={"verbosity": 0, "command": -1})
    assert failures() == before + 1


def test_the_cursor_timeout_parameter_takes_effect(client: Client) -> None:
    client.ask([("d", {"insert": "idle", "documents": [{}, {}, {}]})])
    put(client, cursorTimeoutMillis=0)
    alone: Doc = {"lsid": None}  # a cursor with a session lives as long as the session
    opened = client.ask([("d", {"find": "idle", "batchSize": 1, **alone})])[0]["cursor"]["id"]
    client.target.loop.run_until_complete(client.target.node.reap())
    put(client, cursorTimeoutMillis=600_000)
    fetch = {"getMore": opened, "collection": "idle", **alone}
    assert client.ask([("d", fetch)])[0]["code"] == 43
