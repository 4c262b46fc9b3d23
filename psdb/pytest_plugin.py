"""The pytest plugin: fixtures that start servers when a test first asks for them.

| fixture | scope | gives |
|---|---|---|
| `psdb_standalone`, `psdb_replica_set`, `psdb_cluster` | session | a running deployment |
| `mongo_db` | function | a pymongo `Database` of the test's own |
| `async_mongo_db` | function | the same, an `AsyncDatabase`; for pytest-asyncio and anyio |
| `psdb_faults` | function | the deployment behind `mongo_db`; its faults end with the test |

pytest loads this in every run of every project that has PSDB installed, so it imports nothing else
before a fixture is used.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeVar

import pytest

if TYPE_CHECKING:
    from pymongo import MongoClient
    from pymongo.asynchronous.database import AsyncDatabase
    from pymongo.database import Database

    from psdb.testing.deployments import ReplicaSet, ShardedCluster, Standalone

D = TypeVar("D", bound="Standalone | ReplicaSet | ShardedCluster")
_KINDS: Final = ("standalone", "replica_set", "cluster")
_SETTINGS: Final = {
    "psdb_deployment": "what `mongo_db` is on: standalone, replica_set (default) or cluster",
    "psdb_durability": "disk (default), or none: acknowledge writes before they are on the disk",
    "psdb_members": "members of the replica set (3)",
    "psdb_port": "where the servers of `mongo_db` listen, for tests that name a port (any)",
    "psdb_replicas": "members of each shard of the cluster (1)",
    "psdb_routers": "routers of the cluster (1)",
    "psdb_shards": "shards of the cluster (2)",
    "psdb_uri": "run the tests against this server; as --psdb-uri",
}
_NUMBERS: Final = {
    "psdb_members": 3,
    "psdb_port": 0,
    "psdb_replicas": 1,
    "psdb_routers": 1,
    "psdb_shards": 2,
}
_FIXTURES: Final = frozenset(
    {
        "async_mongo_db",
        "mongo_db",
        "psdb_cluster",
        "psdb_faults",
        "psdb_replica_set",
        "psdb_standalone",
    }
)
_NAME_CHARACTERS_MAX: Final = 30
_numbers = itertools.count(1)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options and the settings of the configuration file."""
    group = parser.getgroup("psdb", "servers for tests (PSDB)")
    group.addoption("--psdb-uri", metavar="URI", help="run the tests against this server instead")
    group.addoption("--psdb-deployment", choices=_KINDS, help="what `mongo_db` is on (replica_set)")
    group.addoption(
        "--psdb-share",
        action="store_true",
        default=False,
        help="with pytest-xdist: one deployment for all workers, not one for each",
    )
    for name, text in _SETTINGS.items():
        parser.addini(name, text)
    parser.addini("psdb_share", "as --psdb-share", type="bool", default=False)


def pytest_configure(config: pytest.Config) -> None:
    """Refuse settings that make no sense before any test runs."""
    _kind(config)
    _durability(config)
    for name in _NUMBERS:
        _number(config, name)


def _setting(config: pytest.Config, name: str, default: str) -> str:
    """Return a setting, of the command line before the configuration file."""
    given = config.getoption(name, default=None)
    return str(given or config.getini(name) or default)


def _number(config: pytest.Config, name: str) -> int:
    text = _setting(config, name, str(_NUMBERS[name]))
    if not text.isdigit():
        raise pytest.UsageError(f"{name} must be a number, not '{text}'")
    return int(text)


def _durability(config: pytest.Config) -> Any:
    found = _setting(config, "psdb_durability", "disk")
    if found not in ("disk", "none"):
        raise pytest.UsageError(f"psdb_durability must be disk or none, not '{found}'")
    return found


def _kind(config: pytest.Config) -> str:
    """Return what `mongo_db` is on."""
    kind = _setting(config, "psdb_deployment", "replica_set")
    if kind not in _KINDS:
        raise pytest.UsageError(f"psdb_deployment must be one of {', '.join(_KINDS)}, not '{kind}'")
    return kind


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let the servers' code be loaded while pytest collects further tests."""
    wants = _FIXTURES.intersection(getattr(item, "fixturenames", ()))
    config = item.config
    runs = not (config.option.collectonly or config.option.showfixtures)
    if wants and runs and not _setting(config, "psdb_uri", ""):
        from psdb.testing import DeploymentError, control

        with contextlib.suppress(DeploymentError):  # the fixture will say it
            control.begin()


# -- pytest-xdist ----------------------------------------------------------------------------------

_SHARED: Final = "psdb_testserver"


def _is_shared(config: pytest.Config) -> bool:
    return bool(config.getoption("psdb_share") or config.getini("psdb_share"))


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Tell a worker where the servers are that all workers share."""
    if _is_shared(node.config):
        from psdb.testing import control

        node.workerinput[_SHARED] = control.path()


def _worker(config: pytest.Config) -> dict[str, Any]:
    """Return what the controller has told this worker; nothing in a run without workers."""
    told: dict[str, Any] = getattr(config, "workerinput", {})
    return told


# -- deployments -----------------------------------------------------------------------------------


def _run(deployment: D, shared: tuple[str, str] | None) -> Iterator[D]:
    """Start a deployment and stop it in the end; say in few words why it cannot be started."""
    from psdb.testing import DeploymentError

    if shared is not None:
        deployment.share(*shared)
    try:
        deployment.start()
    except DeploymentError as error:
        pytest.fail(str(error), pytrace=False)
    yield deployment
    deployment.stop()


def _make(
    config: pytest.Config, kind: str, *, anywhere: bool = False
) -> Standalone | ReplicaSet | ShardedCluster:
    """Describe the deployment that the settings ask for, but for their port if `anywhere`."""
    from psdb.testing import ReplicaSet, ShardedCluster, Standalone

    if _setting(config, "psdb_uri", ""):
        pytest.skip("needs a server that PSDB has started; the tests run against --psdb-uri")
    durability = _durability(config)
    port = 0 if anywhere or kind != _kind(config) else _number(config, "psdb_port")
    if kind == "standalone":
        return Standalone(port=port, durability=durability)
    if kind == "replica_set":
        return ReplicaSet(_number(config, "psdb_members"), port=port, durability=durability)
    return ShardedCluster(
        _number(config, "psdb_shards"),
        _number(config, "psdb_replicas"),
        _number(config, "psdb_routers"),
        port=port,
        durability=durability,
    )


def _shared(config: pytest.Config, kind: str) -> tuple[str, str] | None:
    """Return by which name and where a deployment is shared with other workers, if it is."""
    where = _worker(config).get(_SHARED)
    return None if where is None else (kind, where)


@pytest.fixture(scope="session")
def psdb_standalone(pytestconfig: pytest.Config) -> Iterator[Standalone]:
    """Give a standalone server."""
    made: Any = _make(pytestconfig, "standalone")
    yield from _run(made, _shared(pytestconfig, "standalone"))


@pytest.fixture(scope="session")
def psdb_replica_set(pytestconfig: pytest.Config) -> Iterator[ReplicaSet]:
    """Give a replica set of three members, or of `psdb_members`."""
    made: Any = _make(pytestconfig, "replica_set")
    yield from _run(made, _shared(pytestconfig, "replica_set"))


@pytest.fixture(scope="session")
def psdb_cluster(pytestconfig: pytest.Config) -> Iterator[ShardedCluster]:
    """Give a sharded cluster; `psdb_shards`, `psdb_replicas` and `psdb_routers` say how large."""
    made: Any = _make(pytestconfig, "cluster")
    yield from _run(made, _shared(pytestconfig, "cluster"))


@pytest.fixture(scope="session")
def _psdb_breakable(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Give what `mongo_db` is on in tests with faults: it is never shared with other workers."""
    kind = _kind(request.config)
    if _shared(request.config, kind) is None:
        yield request.getfixturevalue(f"psdb_{kind}")
    else:
        yield from _run(_make(request.config, kind, anywhere=True), None)


@pytest.fixture
def psdb_faults(_psdb_breakable: Any) -> Iterator[Any]:
    """Give the deployment that `mongo_db` is on, to order faults; they end with the test."""
    yield _psdb_breakable
    _psdb_breakable.end_faults()


# -- databases -------------------------------------------------------------------------------------


class _Server:
    """Where databases are: a deployment, or what --psdb-uri names."""

    def __init__(self, uri: str, deployment: Any = None) -> None:
        from psdb.testing.deployments import HEARTBEAT_MS

        self.uri = uri
        self.options: dict[str, Any] = {"heartbeatFrequencyMS": HEARTBEAT_MS}
        self._deployment = deployment
        self._client: MongoClient[dict[str, Any]] | None = None

    def client(self) -> MongoClient[dict[str, Any]]:
        """Return the client of `mongo_db`; a deployment closes its own before its servers end."""
        if self._client is None and self._deployment is not None:
            self._client = self._deployment.client()
        elif self._client is None:
            from pymongo import MongoClient

            self._client = MongoClient(self.uri, **self.options)
        return self._client

    def close(self) -> None:
        """Close what no deployment closes."""
        if self._client is not None and self._deployment is None:
            self._client.close()


@pytest.fixture(scope="session")
def _psdb_servers() -> Iterator[dict[str, _Server]]:
    """Keep the servers that databases are on, by their connection strings."""
    servers: dict[str, _Server] = {}
    yield servers
    for server in servers.values():
        server.close()


@pytest.fixture
def _psdb_server(request: pytest.FixtureRequest, _psdb_servers: dict[str, _Server]) -> _Server:
    """Give the server that this test's database is on."""
    deployment = None
    uri = _setting(request.config, "psdb_uri", "")
    if not uri:
        breaks = "psdb_faults" in request.fixturenames
        name = "_psdb_breakable" if breaks else f"psdb_{_kind(request.config)}"
        deployment = request.getfixturevalue(name)
        uri = deployment.uri
    return _psdb_servers.setdefault(uri, _Server(uri, deployment))


@pytest.fixture
def _psdb_name(request: pytest.FixtureRequest) -> str:
    """Give a database name that no other test has, of this worker or another."""
    test = re.sub(r"\W+", "_", request.node.name, flags=re.ASCII)[:_NAME_CHARACTERS_MAX]
    worker = _worker(request.config).get("workerid", "main")
    return f"{test}_{worker}_{next(_numbers)}"


@pytest.fixture
def mongo_db(_psdb_server: _Server, _psdb_name: str) -> Iterator[Database[dict[str, Any]]]:
    """Give an empty database of the test's own; it is dropped after the test."""
    client = _psdb_server.client()
    yield client[_psdb_name]
    client.drop_database(_psdb_name)


def _async_fixture(*, for_asyncio: bool) -> Any:
    """Make the fixture that gives an async database, as pytest-asyncio or anyio runs it."""

    async def database(
        _psdb_server: _Server, _psdb_name: str
    ) -> AsyncIterator[AsyncDatabase[dict[str, Any]]]:
        from pymongo import AsyncMongoClient

        client: AsyncMongoClient[dict[str, Any]]
        async with AsyncMongoClient(_psdb_server.uri, **_psdb_server.options) as client:
            yield client[_psdb_name]
            await client.drop_database(_psdb_name)

    if for_asyncio:
        # What pytest_asyncio.fixture does, without an import of it: its strict mode takes it then.
        setattr(database, "_force_asyncio_fixture", True)  # noqa: B010 -- no attribute for mypy
    return pytest.fixture(database)


_psdb_anyio_db = _async_fixture(for_asyncio=False)
_psdb_asyncio_db = _async_fixture(for_asyncio=True)


@pytest.fixture
def async_mongo_db(request: pytest.FixtureRequest) -> AsyncDatabase[dict[str, Any]]:
    """Give an empty database of the test's own for async code; it is dropped after the test."""
    library = "anyio" if "anyio_backend" in request.fixturenames else "asyncio"
    found: Any = request.getfixturevalue(f"_psdb_{library}_db")
    if hasattr(found, "__anext__"):
        pytest.fail(
            "async_mongo_db needs pytest-asyncio or anyio, and a test that is marked for it",
            pytrace=False,
        )
    return found  # type: ignore[no-any-return]
