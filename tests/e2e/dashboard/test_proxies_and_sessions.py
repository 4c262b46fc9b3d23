"""The dashboard behind a reverse proxy, unusual HTTP requests, and session expiry."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.request import urlopen

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from e2e.dashboard.dashboards import Dashboard
from psdb.client.target import Target
from psdb.dashboard.origins import OriginPolicy
from psdb.dashboard.sessions import IDLE_SECONDS, LIFETIME_SECONDS, LoginRequiredError, Sessions
from support.servers import Server
from support.waiting import wait_until

ANN = {"user": "ann", "password": "secret"}


@pytest.fixture(scope="module")
def protected(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server.up(tmp_path_factory.mktemp("sessions") / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ann", pwd="secret", roles=["root"])
        yield server


@pytest.fixture(scope="module")
def dashboard(protected: Server) -> Iterator[Dashboard]:
    with Dashboard(protected.uri, "--allowHost", "https://db.test") as running:
        yield running


@pytest.mark.parametrize(("port", "name", "host", "origin", "status"), [
    (80, "db.test", "localhost", "http://localhost", 200),
    (80, "db.test", "[::1]", "http://[::1]", 200),
    (8081, "db.test", "localhost", "http://localhost", 421),
    (8081, "DB.test", "db.test", "https://db.test", 200),
    (8081, "db.test", "db.test:443", "https://db.test", 200),
    (8081, "db.test", "db.test:8081", "http://db.test", 403),
    (8081, "db.test", "db.test:1", "http://db.test:1", 421),
    (8081, "db.test:443", "db.test", "https://db.test", 200),
    (8081, "db.test:443", "db.test", "http://db.test", 403),
    (8081, "db.test:8443", "db.test:8443", "https://db.test:8443", 200),
    (8081, "https://db.test/", "127.0.0.1:8081", "https://db.test", 200),
    (8081, "https://db.test", "db.test", "http://db.test", 403),
    (8081, "https://db.test", "db.test", "https://db.test.example", 403),
    (8081, "https://db.test", "db.test", "https://x@db.test", 403),
    (8081, "https://db.test", "other.test", "https://db.test", 421),
    (8081, "https://db.test", "db.test/x", "https://db.test", 421),
    (8081, "https://db.test", "[", "https://db.test", 421),
])  # fmt: skip
def test_host_and_origin(port: int, name: str, host: str, origin: str, status: int) -> None:
    policy = OriginPolicy(port, [name])
    assert policy.allows_host(host) == (status != 421)
    if status != 421:
        assert policy.allows_origin(host, origin) == (status == 200)


@pytest.mark.parametrize("name", ["ftp://h", "https://h/path", "h:99999", ""])
def test_a_malformed_name_is_rejected(name: str) -> None:
    with pytest.raises(ValueError, match="--allowHost"):
        OriginPolicy(8081, [name])


def test_login_through_a_tls_proxy_with_foreign_cookies(dashboard: Dashboard) -> None:
    proxy = {"Host": "db.test", "Origin": "https://db.test"}
    status, headers, _ = dashboard.send("POST", "/api/login", json.dumps(ANN).encode(), **proxy)
    assert status == 200
    assert headers["Set-Cookie"].endswith("; Secure")
    cookies = f'a={{"b": 1}}; c=d e; {headers["Set-Cookie"].partition(";")[0]}; f'
    assert dashboard.send("POST", "/api/databases", b"{}", Cookie=cookies, **proxy)[0] == 200
    assert dashboard.send("POST", "/api/databases", b"{}", Cookie="c=d e", **proxy)[0] == 401


def test_head_returns_the_headers_of_get_without_a_body(dashboard: Dashboard) -> None:
    with socket.create_connection(("127.0.0.1", dashboard.port), 20) as connection:
        connection.sendall(b"HEAD / HTTP/1.1\r\nHost: db.test\r\nConnection: close\r\n\r\n")
        with connection.makefile("rb") as file:
            response = file.read()
    assert response.startswith(b"HTTP/1.1 200")
    assert response.endswith(b"Content-Length: %d\r\n\r\n" % len(dashboard.send("GET", "/")[2]))
    assert dashboard.send("HEAD", "/", Host="other.test")[0] == 421


@pytest.mark.parametrize("body", [b"[" * 5000, b'{"a":' * 100_000], ids=["arrays", "objects"])
def test_deeply_nested_json_is_a_bad_request(dashboard: Dashboard, body: bytes) -> None:
    assert dashboard.send("POST", "/api/login", body)[0] == 400


class Fixture(NamedTuple):
    sessions: Sessions
    now: list[float]


@pytest.fixture
def timed(protected: Server) -> Iterator[Fixture]:
    now = [0.0]
    target = Target.parse(f"127.0.0.1:{protected.port}")
    sessions = Sessions(target, os.urandom, may_write=False, clock=lambda: now[0])
    yield Fixture(sessions, now)
    sessions.stop()


def test_sessions_have_an_idle_timeout_and_a_lifetime(timed: Fixture) -> None:
    sessions, now = timed
    idle, active = sessions.log_in(ANN), sessions.log_in(ANN)
    while now[0] < LIFETIME_SECONDS:
        now[0] += IDLE_SECONDS
        assert sessions.find(active).user == "ann"
        if now[0] > IDLE_SECONDS:
            with pytest.raises(LoginRequiredError):
                sessions.find(idle)
    now[0] += 1
    with pytest.raises(LoginRequiredError):
        sessions.find(active)


@pytest.mark.sweep
@pytest.mark.parametrize("change", [{"dropUser": "bob"}, {"updateUser": "eve", "pwd": "new"}])
def test_a_session_ends_with_its_credentials(
    protected: Server, timed: Fixture, change: dict
) -> None:
    name = next(iter(change.values()))
    with MongoClient(protected.uri, username="ann", password="secret") as client:
        client.admin.command("createUser", name, pwd="old", roles=[])
        token = timed.sessions.log_in({"user": name, "password": "old"})
        timed.sessions.close_invalid()
        assert timed.sessions.find(token).user == name
        client.admin.command(change)
    timed.sessions.close_invalid()
    with pytest.raises(LoginRequiredError):
        timed.sessions.find(token)


def test_a_member_with_two_names_is_shown_once(tmp_path: Path) -> None:
    with Cluster(tmp_path / "data", "--replset", "rs0") as cluster:
        alias = cluster.addresses("rs0")[0].replace("127.0.0.1", "localhost")
        with Dashboard(alias) as dashboard:
            wait_until(lambda: dashboard.ask("news", after=3)["tick"] > 3, "several polls")
            (replica_set,) = dashboard.ask("news")["sets"]
    assert [member["address"] for member in replica_set["members"]] == [alias]


@pytest.mark.parametrize(("chunks", "status"), [
    (b"1\r\n{\r\n1;name=value\r\n}\r\n0\r\n\r\n", 200),
    (b"2\r\n{}}\r\n0\r\n\r\n", 400),
    (b"-2\r\n{}\r\n0\r\n\r\n", 400),
    (b"fffff\r\n", 413),
])  # fmt: skip
def test_a_chunked_body_is_read(dashboard: Dashboard, chunks: bytes, status: int) -> None:
    chunked = {"Transfer-Encoding": "chunked"}
    assert dashboard.send("POST", "/api/logout", chunks, **chunked)[0] == status


def test_it_listens_on_ipv6(protected: Server) -> None:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback address")
    with Dashboard(protected.uri, "--bind_ip", "::1") as dashboard:
        assert dashboard.url == f"http://[::1]:{dashboard.port}/"
        with urlopen(dashboard.url, timeout=20) as page:
            assert b"<title>PSDB</title>" in page.read()
