"""TLS connections, and X.509 authentication of users and servers."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, OperationFailure
from pymongo.write_concern import WriteConcern

from e2e.cluster.up import Cluster
from support.certificates import Authority
from support.errors import code_of
from support.forking import run_psdb
from support.servers import Server
from support.tls_kit import answers, client, flags

ADA = "CN=ada,OU=users,O=psdb tests"


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    found = Authority.new(tmp_path_factory.mktemp("certificates"))
    found.issue("server", unit="servers")
    found.issue("ada", unit="users")
    return found


@pytest.mark.sweep("allowTLS-True-True")
@pytest.mark.parametrize(
    ("mode", "plain", "encrypted"),
    [
        ("disabled", True, False),
        ("allowTLS", True, True),
        ("preferTLS", True, True),
        ("requireTLS", False, True),
    ],
)
def test_each_mode(
    tmp_path: Path, authority: Authority, mode: str, plain: bool, encrypted: bool
) -> None:
    given = flags(authority, mode) if mode != "disabled" else ["--tlsMode", mode]
    with Server.up(tmp_path / "data", *given) as server:
        assert answers(server) is plain
        assert answers(server, authority, "ada") is encrypted


@pytest.fixture(scope="module")
def secure(tmp_path_factory: pytest.TempPathFactory, authority: Authority) -> Iterator[Server]:
    """Provide a member with users that does not require client certificates."""
    dbpath = tmp_path_factory.mktemp("secure") / "data"
    given = flags(authority, "preferTLS", "--tlsAllowConnectionsWithoutCertificates", "--auth")
    with Server(["shardsvr", "--dbpath", str(dbpath), *given], dbpath) as server:
        with client(server) as plain:
            plain.admin.command("createUser", "root", pwd="p", roles=["root"])
        with client(server, username="root", password="p") as root:
            root["$external"].command("createUser", ADA, roles=[{"role": "read", "db": "test"}])
        yield server


def test_x509_authentication(secure: Server, authority: Authority) -> None:
    with client(secure, authority, "ada", authMechanism="MONGODB-X509") as ada:
        assert ada.test.things.find_one() is None
        info = ada.admin.command("connectionStatus")["authInfo"]
        assert info["authenticatedUsers"] == [{"user": ADA, "db": "$external"}]
        with pytest.raises(OperationFailure) as refused:
            ada.test.things.insert_one({})
        assert refused.value.code == 13


@pytest.mark.parametrize(
    ("shown", "db", "arguments", "code"),
    [
        ("ada", "$external", {"user": "CN=eve"}, 18),
        ("ada", "admin", {}, 17),
        (None, "$external", {}, 18),
        ("server", "$external", {}, 18),  # the servers authenticate each other by key file here
        ("ada", "$external", {"mechanism": "PLAIN"}, 18),
    ],
)
def test_invalid_x509_authentication_is_rejected(
    secure: Server,
    authority: Authority,
    shown: str | None,
    db: str,
    arguments: dict[str, Any],
    code: int,
) -> None:
    with client(secure, authority, shown) as anonymous:
        with pytest.raises(OperationFailure) as refused:
            anonymous[db].command("authenticate", **{"mechanism": "MONGODB-X509"} | arguments)
        assert refused.value.code == code
        assert anonymous.admin.command("connectionStatus")["authInfo"]["authenticatedUsers"] == []


@pytest.mark.long
def test_a_subject_with_unusual_attributes(secure: Server, authority: Authority) -> None:
    name = "UID=7+CN=m,serialNumber=42,title=Dr,GN=Ada,SN=King,street=Main,postalCode=12345"
    authority.issue_for("unusual", name)
    with client(secure, authority, "ada", username="root", password="p") as root:
        root["$external"].command("createUser", name, roles=[])
    with client(secure, authority, "unusual", authMechanism="MONGODB-X509") as unusual:
        info = unusual.admin.command("connectionStatus")["authInfo"]
        assert info["authenticatedUsers"] == [{"user": name, "db": "$external"}]


def test_no_user_can_have_the_organization_of_the_servers(
    secure: Server, authority: Authority
) -> None:
    with client(secure, authority, "ada", username="root", password="p") as root:
        name = "CN=other,OU=servers,O=psdb tests"
        assert code_of(root["$external"].command, "createUser", name, roles=[]) == 2


@pytest.mark.long
def test_an_untrusted_certificate_is_rejected(
    secure: Server, authority: Authority, tmp_path: Path
) -> None:
    other = Authority.new(tmp_path, "other")
    shown = other.issue("ada", unit="users")
    with (
        client(secure, authority, tlsCertificateKeyFile=shown) as stranger,
        pytest.raises(ConnectionFailure),
    ):
        stranger.admin.command("ping")
    assert answers(secure, authority)


@pytest.mark.long
def test_large_messages_and_unacknowledged_writes(secure: Server, authority: Authority) -> None:
    with client(secure, authority, username="root", password="p") as root:
        text = "x" * 5_000_000
        things = root.test.get_collection("large")
        things.insert_many([{"_id": number, "text": text} for number in range(4)])
        assert [len(one["text"]) for one in things.find()] == [len(text)] * 4
        things.with_options(write_concern=WriteConcern(w=0)).insert_many(
            [{"_id": number} for number in range(10, 2000)]
        )
    with client(secure, authority, username="root", password="p") as root:
        deadline = 100
        while root.test.large.count_documents({}) < 1994 and deadline:
            deadline -= 1
        assert root.test.large.count_documents({}) == 1994


def test_certificates_are_rotated(tmp_path: Path) -> None:
    authority = Authority.new(tmp_path)
    file = Path(authority.issue("server", unit="servers"))

    def shown(server: Server) -> Any:
        context = ssl.create_default_context(cafile=authority.file)
        with (
            socket.create_connection(("127.0.0.1", server.port)) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as connected,
        ):
            return connected.getpeercert(binary_form=True)

    given = flags(authority, "requireTLS", "--tlsAllowConnectionsWithoutCertificates")
    with Server.up(tmp_path / "data", *given) as server, client(server, authority) as connected:
        connected.admin.command("ping")
        before = shown(server)
        assert shown(server) == before
        good = file.read_bytes()
        file.write_text("nothing", encoding="utf-8")
        with pytest.raises(OperationFailure) as refused:
            connected.admin.command("rotateCertificates")
        assert refused.value.code == 140
        assert shown(server) == before
        authority.issue("server", unit="servers")
        assert file.read_bytes() != good
        connected.admin.command("rotateCertificates")
        assert shown(server) != before


@pytest.mark.long
def test_tools_connect_and_log_in(secure: Server, authority: Authority, tmp_path: Path) -> None:
    address = f"localhost:{secure.port}"
    tls = ["--tls", "--tlsCAFile", authority.file]
    login = ["--username", "root", "--password", "p"]
    assert run_psdb("ping", address, *tls).returncode == 0
    assert (
        run_psdb("ping", f"mongodb://{address}/?tls=true&tlsCAFile={authority.file}").returncode
        == 0
    )
    # the server's certificate is not trusted
    assert run_psdb("ping", address, "--tls").returncode == 1
    assert run_psdb("status", address, *tls, *login).returncode == 0
    uri = f"mongodb://{address}/test"
    document = tmp_path / "document.json"
    document.write_text('{"_id": 1}\n', encoding="utf-8")
    into = run_psdb("import", "--uri", uri, "-c", "tools", str(document), *tls, *login)
    assert into.returncode == 0, into.stderr
    assert run_psdb("import", "--uri", uri, "-c", "tools", str(document), *tls).returncode == 1
    ada = [
        "--tlsCertificateKeyFile",
        str(authority.directory / "ada.pem"),
        "--authenticationMechanism",
        "MONGODB-X509",
    ]
    assert run_psdb("export", "--uri", uri, "-c", "tools", *tls, *ada).stdout == '{"_id":1}\n'
    saved = run_psdb("backup", str(tmp_path / "saved"), "--uri", uri, *tls, *login)
    assert saved.returncode == 0, saved.stderr


@pytest.mark.long
@pytest.mark.parametrize(("mechanisms", "code"), [("", 11), ("SCRAM-SHA-256", 18)])
def test_servers_authenticate_each_other_by_certificate(
    tmp_path: Path,
    authority: Authority,
    monkeypatch: pytest.MonkeyPatch,
    mechanisms: str,
    code: int,
) -> None:
    monkeypatch.setenv("MONGO_INITDB_ROOT_USERNAME", "root")
    monkeypatch.setenv("MONGO_INITDB_ROOT_PASSWORD", "p")
    given = flags(authority, "requireTLS", "--clusterAuthMode", "x509")
    if mechanisms:
        given = [*given, f"--setParameter=authenticationMechanisms={mechanisms}"]
    with Cluster(tmp_path / "data", "--shards", "1", "--replicas", "2", *given) as cluster:
        assert cluster.uri.endswith("/?tls=true")
        options = {"tlsCAFile": authority.file, "username": "root", "password": "p"}
        shown = str(authority.directory / "ada.pem")
        with MongoClient(cluster.uri, tlsCertificateKeyFile=shown, **options) as root:
            root.test.things.insert_one({})
            assert root.test.things.count_documents({}) == 1
        # A client certificate is not valid for internal authentication.
        with MongoClient(
            cluster.uri, tlsCAFile=authority.file, tlsCertificateKeyFile=shown
        ) as stranger:
            with pytest.raises(OperationFailure) as refused:
                stranger["$external"].command("authenticate", mechanism="MONGODB-X509")
            assert refused.value.code == code
