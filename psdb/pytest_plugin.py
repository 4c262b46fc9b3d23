"""The pytest plugin: fixtures that start servers when a test first requests them.

| fixture | scope | value |
|---|---|---|
| `psdb_standalone`, `psdb_replica_set`, `psdb_cluster` | session | a running deployment |
| `mongo_db` | function | an empty PyMongo `Database`, private to the test |
| `async_mongo_db` | function | the same as an `AsyncDatabase`, for pytest-asyncio and anyio |
| `psdb_faults` | function | the deployment behind `mongo_db`; its faults end with the test |
| `psdb_clock` | function | the application clock of that deployment |

pytest loads this module in every project that has PSDB installed, so it defers all other imports
until a fixture is used.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import AsyncIterator, Generator, Iterator
from typing import TYPE_CHECKING, Any, Final, TypeVar
from weakref import WeakKeyDictionary

import pytest

import psdb
from psdb_base import libraries

if TYPE_CHECKING:
    from pymongo import MongoClient
    from pymongo.asynchronous.database import AsyncDatabase
    from pymongo.database import Database

    from psdb.testing.clock import Clock
    from psdb.testing.deployments import Deployment, ReplicaSet, ShardedCluster, Standalone
    from psdb.testing.scans import ScanReport

D = TypeVar("D", bound="Standalone | ReplicaSet | ShardedCluster")
_KINDS: Final = ("standalone", "replica_set", "cluster")
_SETTINGS: Final = {
    "psdb_deployment": "deployment behind `mongo_db`: standalone, replica_set (default) or cluster",
    "psdb_durability": "disk (default), or none: acknowledge writes before they reach the disk",
    "psdb_members": "number of replica set members (default: 3)",
    "psdb_port": "port of the deployment behind `mongo_db` (default: any free port)",
    "psdb_replicas": "number of members in each shard (default: 1)",
    "psdb_routers": "number of routers (default: 1)",
    "psdb_shards": "number of shards (default: 2)",
    "psdb_uri": "run the tests against this server (same as --psdb-uri)",
}
_NUMBERS: Final = {
    "psdb_members": 3,
    "psdb_port": 0,
    "psdb_replicas": 1,
    "psdb_routers": 1,
    "psdb_shards": 2,
}
_FIXTURES: Final = frozenset(
    {"_psdb_breakable", "_psdb_server", "psdb_cluster", "psdb_replica_set", "psdb_standalone"}
)
"""The fixtures behind all others. A project may well have its own fixture named `mongo_db`."""
_NAME_CHARACTERS_MAX: Final = 30
_numbers = itertools.count(1)
# pytest's own `Config.stash` is missing before version 7, where this module must load too.
_OWN_DEPLOYMENTS: Final[WeakKeyDictionary[pytest.Config, list[Deployment]]] = WeakKeyDictionary()
"""The running deployments that this process does not share with other workers."""
_SCANS: Final[WeakKeyDictionary[pytest.Config, ScanReport]] = WeakKeyDictionary()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the command-line options and the ini settings."""
    group = parser.getgroup("psdb", "servers for tests (PSDB)")
    group.addoption("--psdb-uri", metavar="URI", help="use this server instead of starting PSDB")
    group.addoption(
        "--psdb-deployment",
        choices=_KINDS,
        help="deployment behind `mongo_db` (default: replica_set)",
    )
    group.addoption(
        "--psdb-share",
        action="store_true",
        default=False,
        help="with pytest-xdist: share one deployment among all workers",
    )
    group.addoption(
        "--psdb-forbid-scans",
        action="store_true",
        default=False,
        help="fail a test if one of its queries scans a whole collection",
    )
    for name, text in _SETTINGS.items():
        parser.addini(name, text)
    parser.addini("psdb_share", "same as --psdb-share", type="bool", default=False)
    parser.addini("psdb_forbid_scans", "same as --psdb-forbid-scans", type="bool", default=False)


def pytest_configure(config: pytest.Config) -> None:
    """Reject invalid settings before any test runs."""
    _kind(config)
    _durability(config)
    for name in _NUMBERS:
        _number(config, name)
    config.addinivalue_line("markers", "psdb_allow_scans: exempt a test from --psdb-forbid-scans")
    if _is_on(config, "psdb_forbid_scans"):
        _watch_scans(config)


def _is_on(config: pytest.Config, name: str) -> bool:
    return bool(config.getoption(name) or config.getini(name))


def _setting(config: pytest.Config, name: str, default: str) -> str:
    """Return a setting. The command line takes precedence over the configuration file."""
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
    """Return the kind of deployment behind `mongo_db`."""
    kind = _setting(config, "psdb_deployment", "replica_set")
    if kind not in _KINDS:
        raise pytest.UsageError(f"psdb_deployment must be one of {', '.join(_KINDS)}, not '{kind}'")
    return kind


def pytest_itemcollected(item: pytest.Item) -> None:
    """Start the test server early, so that its imports overlap with test collection."""
    requested = _FIXTURES.intersection(getattr(item, "fixturenames", ()))
    config = item.config
    runs = not (config.option.collectonly or config.option.showfixtures)
    if requested and runs and not _setting(config, "psdb_uri", ""):
        with contextlib.suppress(psdb.testing.DeploymentError):  # the fixture reports the error
            psdb.testing.control.begin()


# -- collection scans ------------------------------------------------------------------------------


def _watch_scans(config: pytest.Config) -> None:
    if _setting(config, "psdb_uri", ""):
        raise pytest.UsageError("--psdb-forbid-scans needs PSDB's own servers, not --psdb-uri")
    report = _SCANS[config] = psdb.testing.scans.ScanReport.activate()
    config.add_cleanup(report.close)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, None]:
    """Fail a test whose own queries, as opposed to those of its fixtures, scanned a collection."""
    report = _SCANS.get(item.config)
    if report is None or item.get_closest_marker("psdb_allow_scans"):
        yield
        return
    report.skip()
    outcome = yield
    if outcome.excinfo is None and (scans := report.describe()):
        message = (
            f"Queries scanned a whole collection:\n{scans}\n"
            "Add an index, or mark the test with @pytest.mark.psdb_allow_scans."
        )
        outcome.force_exception(pytest.fail.Exception(message, pytrace=False))


# -- pytest-xdist ----------------------------------------------------------------------------------

_SHARED: Final = "psdb_testserver"


def _is_shared(config: pytest.Config) -> bool:
    """Return whether workers share servers. A shared server cannot attribute scans to tests."""
    return _is_on(config, "psdb_share") and not _is_on(config, "psdb_forbid_scans")


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Pass the control socket of the shared test server to an xdist worker."""
    if _is_shared(node.config):
        node.workerinput[_SHARED] = psdb.testing.control.path()


def _worker(config: pytest.Config) -> dict[str, Any]:
    """Return the input from the xdist controller, which is empty in a run without workers."""
    worker_input: dict[str, Any] = getattr(config, "workerinput", {})
    return worker_input


# -- deployments -----------------------------------------------------------------------------------


def _run(config: pytest.Config, deployment: D, shared: tuple[str, str] | None) -> D:
    """Start a deployment for a fixture. A startup failure is reported without a traceback.

    The deployment outlives all fixtures and hooks, which may still close clients or delete data.
    """
    if shared is not None:
        deployment.share(*shared)
    try:
        deployment.start()
    except psdb.testing.DeploymentError as error:
        pytest.fail(str(error), pytrace=False)
    config.add_cleanup(deployment.stop)
    if shared is None:
        _OWN_DEPLOYMENTS.setdefault(config, []).append(deployment)
    return deployment


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any, None]:
    """Reset the clocks after each test, however the test has reached them."""
    yield
    for deployment in _OWN_DEPLOYMENTS.get(item.config, ()):
        with contextlib.suppress(psdb.testing.DeploymentError):  # the test has stopped it
            deployment.clock.reset()


def _make(config: pytest.Config, kind: str, *, any_port: bool = False) -> Any:
    """Create the configured deployment, unstarted. `any_port` overrides `psdb_port`."""
    if _setting(config, "psdb_uri", ""):
        pytest.skip("needs a server that PSDB has started; the tests run against --psdb-uri")
    durability = _durability(config)
    port = 0 if any_port or kind != _kind(config) else _number(config, "psdb_port")
    if kind == "standalone":
        return psdb.testing.Standalone(port=port, durability=durability)
    if kind == "replica_set":
        return psdb.testing.ReplicaSet(
            _number(config, "psdb_members"), port=port, durability=durability
        )
    return psdb.testing.ShardedCluster(
        _number(config, "psdb_shards"),
        _number(config, "psdb_replicas"),
        _number(config, "psdb_routers"),
        port=port,
        durability=durability,
    )


def _shared(config: pytest.Config, kind: str) -> tuple[str, str] | None:
    """Return the arguments for `Deployment.share`, or None if workers do not share servers."""
    where = _worker(config).get(_SHARED)
    return None if where is None else (kind, where)


@pytest.fixture(scope="session")
def psdb_standalone(pytestconfig: pytest.Config) -> Standalone:
    """A running standalone server, shared by all tests of the session."""
    deployment: Standalone = _make(pytestconfig, "standalone")
    return _run(pytestconfig, deployment, _shared(pytestconfig, "standalone"))


@pytest.fixture(scope="session")
def psdb_replica_set(pytestconfig: pytest.Config) -> ReplicaSet:
    """A running replica set of `psdb_members` members (default 3), shared by the session."""
    deployment: ReplicaSet = _make(pytestconfig, "replica_set")
    return _run(pytestconfig, deployment, _shared(pytestconfig, "replica_set"))


@pytest.fixture(scope="session")
def psdb_cluster(pytestconfig: pytest.Config) -> ShardedCluster:
    """A running sharded cluster, shared by all tests of the session.

    The settings `psdb_shards`, `psdb_replicas` and `psdb_routers` determine its size.
    """
    deployment: ShardedCluster = _make(pytestconfig, "cluster")
    return _run(pytestconfig, deployment, _shared(pytestconfig, "cluster"))


@pytest.fixture(scope="session")
def _psdb_breakable(request: pytest.FixtureRequest) -> Any:
    """The deployment for tests that inject faults or move the clock. It is never shared."""
    kind = _kind(request.config)
    if _shared(request.config, kind) is None:
        return request.getfixturevalue(f"psdb_{kind}")
    return _run(request.config, _make(request.config, kind, any_port=True), None)


@pytest.fixture
def psdb_faults(_psdb_breakable: Any) -> Iterator[Any]:
    """The deployment behind `mongo_db`, for injecting faults. The faults end with the test."""
    yield _psdb_breakable
    _psdb_breakable.end_faults()


@pytest.fixture
def psdb_clock(_psdb_breakable: Any) -> Clock:
    """The application clock of the deployment behind `mongo_db`. It is reset after the test."""
    clock: Clock = _psdb_breakable.clock
    return clock


# -- databases -------------------------------------------------------------------------------------


class _Server:
    """The host of the test databases: a deployment, or the server named by --psdb-uri."""

    def __init__(self, uri: str, deployment: Any = None) -> None:
        self.uri = uri
        self.options: dict[str, Any] = {
            "heartbeatFrequencyMS": psdb.testing.deployments.HEARTBEAT_MS
        }
        self._deployment = deployment
        self._client: MongoClient[dict[str, Any]] | None = None

    def client(self) -> MongoClient[dict[str, Any]]:
        """Return the client for `mongo_db`. A deployment closes its clients before it stops."""
        if self._client is None and self._deployment is not None:
            self._client = self._deployment.client()
        elif self._client is None:
            self._client = libraries.pymongo.MongoClient(self.uri, **self.options)
        return self._client

    def close(self) -> None:
        """Close the client unless a deployment owns it."""
        if self._client is not None and self._deployment is None:
            self._client.close()


@pytest.fixture(scope="session")
def _psdb_servers() -> Iterator[dict[str, _Server]]:
    """The servers that host test databases, by connection string."""
    servers: dict[str, _Server] = {}
    yield servers
    for server in servers.values():
        server.close()


@pytest.fixture
def _psdb_server(request: pytest.FixtureRequest, _psdb_servers: dict[str, _Server]) -> _Server:
    """The server that hosts this test's database."""
    deployment = None
    uri = _setting(request.config, "psdb_uri", "")
    if not uri:
        needs_own = "_psdb_breakable" in request.fixturenames
        name = "_psdb_breakable" if needs_own else f"psdb_{_kind(request.config)}"
        deployment = request.getfixturevalue(name)
        uri = deployment.uri
    return _psdb_servers.setdefault(uri, _Server(uri, deployment))


@pytest.fixture
def _psdb_name(request: pytest.FixtureRequest) -> str:
    """A database name that is unique across all tests and workers."""
    test = re.sub(r"\W+", "_", request.node.name, flags=re.ASCII)[:_NAME_CHARACTERS_MAX]
    worker = _worker(request.config).get("workerid", "main")
    return f"{test}_{worker}_{next(_numbers)}"


@pytest.fixture
def mongo_db(_psdb_server: _Server, _psdb_name: str) -> Iterator[Database[dict[str, Any]]]:
    """An empty database that is private to the test and dropped after it."""
    client = _psdb_server.client()
    yield client[_psdb_name]
    client.drop_database(_psdb_name)


def _async_fixture(*, for_asyncio: bool) -> Any:
    """Create the async database fixture for either pytest-asyncio or anyio."""

    async def database(
        _psdb_server: _Server, _psdb_name: str
    ) -> AsyncIterator[AsyncDatabase[dict[str, Any]]]:
        client: libraries.pymongo.AsyncMongoClient[dict[str, Any]]
        async with libraries.pymongo.AsyncMongoClient(
            _psdb_server.uri, **_psdb_server.options
        ) as client:
            yield client[_psdb_name]
            await client.drop_database(_psdb_name)

    if for_asyncio:
        # Equivalent to pytest_asyncio.fixture, which strict mode requires, without importing it.
        setattr(database, "_force_asyncio_fixture", True)  # noqa: B010 -- mypy rejects the assignment
    return pytest.fixture(database)


_psdb_anyio_db = _async_fixture(for_asyncio=False)
_psdb_asyncio_db = _async_fixture(for_asyncio=True)


@pytest.fixture
def async_mongo_db(
    request: pytest.FixtureRequest, _psdb_server: _Server
) -> AsyncDatabase[dict[str, Any]]:
    """Like `mongo_db`, but an `AsyncDatabase`. Requires pytest-asyncio or anyio."""
    library = "anyio" if "anyio_backend" in request.fixturenames else "asyncio"
    found: Any = request.getfixturevalue(f"_psdb_{library}_db")
    if hasattr(found, "__anext__"):
        pytest.fail(
            "async_mongo_db needs pytest-asyncio or anyio, and a test that is marked for it",
            pytrace=False,
        )
    return found  # type: ignore[no-any-return]
