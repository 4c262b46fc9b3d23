"""The pytest plugin: fixtures that start servers when a test first requests them.

| fixture | scope | value |
|---|---|---|
| `psdb_standalone`, `psdb_replica_set`, `psdb_cluster` | session | a running deployment |
| `mongo_db` | function | an empty PyMongo `Database`, private to the test |
| `async_mongo_db` | function | the same as an `AsyncDatabase`, for pytest-asyncio and anyio |
| `mongo_uri`, `mongo_client` | function | a connection string and a client for that database |
| `mongo_server_uri` | session | the connection string of its server |
| `psdb_faults` | function | the deployment behind `mongo_db`; its faults end with the test |
| `psdb_clock` | function | the application clock of that deployment |

pytest loads this module in every project that has PSDB installed, so it defers all other imports
until a fixture is used.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import sys
import warnings
from collections.abc import AsyncIterator, Generator, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

import psdb
from psdb import pytest_settings as settings
from psdb.testserver import selection
from psdb_base import libraries, optional

if TYPE_CHECKING:
    from pymongo import MongoClient
    from pymongo.asynchronous.database import AsyncDatabase
    from pymongo.database import Database

    from psdb.testing.clock import Clock
    from psdb.testing.deployments import Deployment, ReplicaSet, ShardedCluster, Standalone
    from psdb.testing.hosts import Host
    from psdb.testing.leftovers import Leftovers
    from psdb.testing.scans import ScanReport

_FIXTURES: Final = frozenset(
    {"_psdb_breakable", "_psdb_server", "psdb_cluster", "psdb_replica_set", "psdb_standalone"}
)
"""The fixtures behind all others. A project may well have its own fixture named `mongo_db`."""
_NAME_CHARACTERS_MAX: Final = 30
_NEEDS_PSDB: Final = "needs a server that PSDB has started; the tests run against --psdb-uri"
_numbers = itertools.count(1)


class _Run:
    """The plugin's state in one pytest process.

    Attributes:
        token: Distinguishes the names of its databases from those of other runs and workers.
        deployments: The running deployments, by kind and by whether they are shared.
        hosts: The servers in use, by connection string.
        database: The server and the name of the running test's database, until it is dropped.
        in_test: Whether a test or one of its function-scoped fixtures is running.
        has_worker_servers: Whether an xdist worker has used a deployment.
    """

    def __init__(self) -> None:
        self.token = os.urandom(4).hex()
        self.deployments: dict[tuple[str, bool], Deployment] = {}
        self.hosts: dict[str, Host] = {}
        self.scans: ScanReport | None = None
        self.leftovers: Leftovers | None = None
        self.database: tuple[Host, str] | None = None
        self.in_test = False
        self.has_worker_servers = False

    @contextlib.contextmanager
    def phase(self, *, in_test: bool) -> Iterator[None]:
        before, self.in_test = self.in_test, in_test
        try:
            yield
        finally:
            self.in_test = before

    def observe(self) -> Leftovers:
        if self.leftovers is None:
            self.leftovers = psdb.testing.leftovers.Leftovers(lambda: self.in_test)
            libraries.pymongo.monitoring.register(self.leftovers)
        return self.leftovers

    def undo_leftovers(self, database: str | None = None) -> None:
        if self.leftovers is not None:
            undos = self.leftovers.take(database)
            self.leftovers.end_faults()
            for host in self.hosts.values():
                host.undo(undos)


_RUN: Final = pytest.StashKey[_Run]()


def _run_of(config: pytest.Config) -> _Run:
    return config.stash.get(_RUN, None) or config.stash.setdefault(_RUN, _Run())


def pytest_addoption(parser: pytest.Parser) -> None:
    settings.register(parser)


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Prepare for a conftest.py that creates a mock client, or connects to `psdb_port`."""
    config = early_config
    if any(settings.option(config, name) for name in ("help", "version", "markers")):
        return
    _select_for_mock(config, "version", settings.mongodb_version(config))
    _watch_scans(config)
    if settings.text(config, "psdb_uri", "") or not settings.number(config, "psdb_port"):
        return
    is_worker = "PYTEST_XDIST_WORKER" in os.environ
    has_workers = bool(settings.option(config, "numprocesses") or settings.option(config, "tx"))
    if has_workers and is_worker == _is_shared(config):
        _run_of(config).observe()
        return  # the controller starts a shared deployment, and a worker its own
    with contextlib.suppress(psdb.testing.DeploymentError):  # a fixture reports the error
        where = psdb.testing.control.path() if has_workers and not is_worker else None
        _start(config, settings.kind(config), where)


def pytest_configure(config: pytest.Config) -> None:
    """Reject invalid settings before any test runs."""
    settings.check(config)
    config.addinivalue_line("markers", "psdb_allow_scans: exempt a test from --psdb-forbid-scans")
    config.addinivalue_line("markers", "psdb_seed(*directories): fill mongo_db from their files")
    _select_for_mock(config, "version", settings.mongodb_version(config))
    _watch_scans(config)
    _yield_to_other_plugins(config)


def _select_for_mock(config: pytest.Config, name: str, value: str | None) -> None:
    config.add_cleanup(partial(setattr, selection, name, getattr(selection, name)))
    setattr(selection, name, value)


def pytest_report_header(config: pytest.Config) -> list[str]:
    if not settings.text(config, "psdb_uri", ""):
        return []
    return ["psdb: the fixtures use --psdb-uri; clients of psdb.mock do not use it"]


def _yield_to_other_plugins(config: pytest.Config) -> None:
    """Let the fixtures of every other plugin override those of the same name here.

    When the session starts, pytest replays the plugins' registrations to collect their fixtures,
    and the last definition wins. Only pluggy's private record of them can change that order.
    """
    registrations = getattr(config.hook.pytest_plugin_registered, "_call_history", [])
    registrations.sort(key=lambda call: call[0]["plugin"] is not sys.modules[__name__])


def pytest_terminal_summary(terminalreporter: Any) -> None:
    # pytest captures a deployment's own warning, and the controller of xdist starts no deployment.
    config = terminalreporter.config
    has_servers = _run_of(config).deployments or _run_of(config).has_worker_servers
    if has_servers and (notice := optional.absence("icu")):
        terminalreporter.write_line(f"PSDB warning: {notice}", yellow=True)
    skipped = terminalreporter.stats.get("skipped", ())
    if count := sum(_NEEDS_PSDB in str(report.longrepr) for report in skipped):
        terminalreporter.write_line(
            f"--psdb-uri skipped {count} test(s) that need PSDB's own servers. "
            "The fixtures mongo_db, mongo_uri and mongo_client work with any server.",
            yellow=True,
        )
    failed = [*terminalreporter.stats.get("failed", ()), *terminalreporter.stats.get("error", ())]
    if kept := [report for report in failed if getattr(report, "psdb_kept", None)]:
        terminalreporter.section("data of failed tests")
        for report in kept:
            terminalreporter.write_line("\n  ".join([report.nodeid, *report.psdb_kept]))


def pytest_itemcollected(item: pytest.Item) -> None:
    """Start the test server early, so that its imports overlap with test collection."""
    requested = _FIXTURES.intersection(getattr(item, "fixturenames", ()))
    config = item.config
    runs = not (config.option.collectonly or config.option.showfixtures)
    if requested and runs and not settings.text(config, "psdb_uri", ""):
        with contextlib.suppress(psdb.testing.DeploymentError):  # the fixture reports the error
            psdb.testing.control.begin()


# -- collection scans and failures -----------------------------------------------------------------


def _watch_scans(config: pytest.Config) -> None:
    if _run_of(config).scans is not None or not settings.is_on(config, "psdb_forbid_scans"):
        return
    if settings.text(config, "psdb_uri", ""):
        raise pytest.UsageError("--psdb-forbid-scans needs PSDB's own servers, not --psdb-uri")
    report = _run_of(config).scans = psdb.testing.scans.ScanReport.activate()
    config.add_cleanup(report.close)
    _select_for_mock(config, "scan_report", str(report.path))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any]:
    run = _run_of(item.config)
    if run.scans is not None:
        run.scans.skip()
    with run.phase(in_test=True):
        yield


@pytest.hookimpl(tryfirst=True, hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: Any) -> Generator[None, Any]:
    _fail_for_scans(item, call)
    report = (yield).get_result()
    if (
        report.failed
        and call.when != "teardown"
        and settings.is_on(item.config, "psdb_keep_failed")
    ):
        report.psdb_kept = _keep_data(item)  # xdist passes a report's attributes to the controller


def _fail_for_scans(item: pytest.Item, call: Any) -> None:
    """Fail a test whose own queries, as opposed to those of its fixtures, scanned a collection."""
    report = _run_of(item.config).scans
    if report is not None and call.when == "call" and call.excinfo is None:
        if not item.get_closest_marker("psdb_allow_scans") and (scans := report.describe()):
            message = (
                f"Queries scanned a whole collection:\n{scans}\n"
                "Add an index, or mark the test with @pytest.mark.psdb_allow_scans."
            )
            # Before pluggy 1.1, a wrapper of the call itself cannot replace its outcome.
            failed = call.from_call(lambda: pytest.fail(message, pytrace=False), "call")
            call.excinfo = failed.excinfo


def _keep_data(item: pytest.Item) -> list[str]:
    """Keep the data of every server that a test has reached through a fixture."""
    run, kept = _run_of(item.config), psdb.testing.kept
    host, database = run.database or (None, None)
    if host and database and settings.text(item.config, "psdb_uri", ""):
        run.database = None
        return [kept.on_server(host.uri, database)]
    if not run.in_test:  # after a failed subtest, the test goes on with its faults
        run.undo_leftovers()  # a fault could prevent the backup
    values = getattr(item, "funcargs", {}).values()
    uris = {value for value in values if isinstance(value, str)}
    lines = []
    for deployment in run.deployments.values():
        with contextlib.suppress(psdb.testing.DeploymentError):  # a test has stopped it
            is_host = host is not None and host.uri == deployment.uri
            if is_host or deployment.uri in uris or any(value is deployment for value in values):
                lines.append(kept.copy(deployment, database if is_host else None))
    return lines


# -- pytest-xdist ----------------------------------------------------------------------------------

_SHARED: Final = "psdb_testserver"
_HAS_SERVERS: Final = "psdb_has_servers"


def _is_shared(config: pytest.Config) -> bool:
    """Return whether workers share servers. A shared server cannot attribute scans to tests."""
    return settings.is_on(config, "psdb_share") and not settings.is_on(config, "psdb_forbid_scans")


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Pass the control socket of the shared test server to an xdist worker."""
    if _is_shared(node.config):
        node.workerinput[_SHARED] = psdb.testing.control.path()


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: Any) -> None:
    _run_of(node.config).has_worker_servers |= _HAS_SERVERS in getattr(node, "workeroutput", ())


def _worker(config: pytest.Config) -> dict[str, Any]:
    """Return the input from the xdist controller, which is empty in a run without workers."""
    worker_input: dict[str, Any] = getattr(config, "workerinput", {})
    return worker_input


# -- deployments -----------------------------------------------------------------------------------


def _start(config: pytest.Config, kind: str, where: str | None) -> Deployment:
    """Return a running deployment, which is shared if `where` is a test server's control socket.

    The deployment outlives all fixtures and hooks, which may still close clients or delete data.
    """
    run, is_shared = _run_of(config), where is not None
    if (kind, is_shared) not in run.deployments:
        has_port = kind == settings.kind(config) and (is_shared or _SHARED not in _worker(config))
        deployment = _make(config, kind, settings.number(config, "psdb_port") if has_port else 0)
        deployment._on_fault = run.observe().note_fault  # noqa: SLF001
        if where is not None:
            deployment.share(kind, where)
        deployment.start()
        config.add_cleanup(deployment.stop)
        run.deployments[kind, is_shared] = deployment
        _host(config, deployment.uri, deployment)
    return run.deployments[kind, is_shared]


def _make(config: pytest.Config, kind: str, port: int) -> Deployment:
    common: dict[str, Any] = {
        "port": port,
        "durability": settings.durability(config),
        "mongodb_version": settings.mongodb_version(config),
        "users": settings.users(config),
    }
    if kind == "standalone":
        return psdb.testing.Standalone(**common)
    if kind == "replica_set":
        return psdb.testing.ReplicaSet(settings.number(config, "psdb_members"), **common)
    sizes = [settings.number(config, f"psdb_{name}") for name in ("shards", "replicas", "routers")]
    return psdb.testing.ShardedCluster(*sizes, **common)


def _deployment(config: pytest.Config, kind: str, *, may_share: bool = True) -> Any:
    """Return a deployment for a fixture. A startup failure is reported without a traceback."""
    if settings.text(config, "psdb_uri", ""):
        pytest.skip(_NEEDS_PSDB)
    getattr(config, "workeroutput", {})[_HAS_SERVERS] = True
    try:
        return _start(config, kind, _worker(config).get(_SHARED) if may_share else None)
    except psdb.testing.DeploymentError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, Any]:
    """What a fixture of a wider scope sets up is meant to outlast the test."""
    with _run_of(request.config).phase(in_test=fixturedef.scope == "function"):
        yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, Any]:
    """Undo a test's leftovers and reset the clocks, however the test has reached the servers."""
    yield
    run = _run_of(item.config)
    run.undo_leftovers()
    for (_, is_shared), deployment in run.deployments.items():
        if not is_shared:
            with contextlib.suppress(psdb.testing.DeploymentError):  # the test has stopped it
                deployment.clock.reset()


@pytest.fixture(scope="session")
def psdb_standalone(pytestconfig: pytest.Config) -> Standalone:
    """A running standalone server, shared by all tests of the session."""
    deployment: Standalone = _deployment(pytestconfig, "standalone")
    return deployment


@pytest.fixture(scope="session")
def psdb_replica_set(pytestconfig: pytest.Config) -> ReplicaSet:
    """A running replica set of `psdb_members` members (default 3), shared by the session."""
    deployment: ReplicaSet = _deployment(pytestconfig, "replica_set")
    return deployment


@pytest.fixture(scope="session")
def psdb_cluster(pytestconfig: pytest.Config) -> ShardedCluster:
    """A running sharded cluster, shared by all tests of the session.

    The settings `psdb_shards`, `psdb_replicas` and `psdb_routers` determine its size.
    """
    deployment: ShardedCluster = _deployment(pytestconfig, "cluster")
    return deployment


@pytest.fixture(scope="session")
def _psdb_breakable(request: pytest.FixtureRequest) -> Any:
    """The deployment for tests that inject faults or move the clock. It is never shared."""
    kind = settings.kind(request.config)
    if _SHARED not in _worker(request.config):
        return request.getfixturevalue(f"psdb_{kind}")
    return _deployment(request.config, kind, may_share=False)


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


def _host(config: pytest.Config, uri: str, deployment: Deployment | None = None) -> Host:
    run, hosts = _run_of(config), psdb.testing.hosts
    if uri not in run.hosts:
        run.observe()
        options = settings.client_options(config)
        if deployment is None:
            run.hosts[uri] = hosts.Host(uri, options)
        else:
            run.hosts[uri] = hosts.DeploymentHost(deployment, options)
        config.add_cleanup(run.hosts[uri].close)
    return run.hosts[uri]


def _host_for(request: pytest.FixtureRequest, *, needs_own: bool) -> Host:
    if uri := settings.text(request.config, "psdb_uri", ""):
        return _host(request.config, uri)
    name = "_psdb_breakable" if needs_own else f"psdb_{settings.kind(request.config)}"
    deployment = request.getfixturevalue(name)
    return _host(request.config, deployment.uri, deployment)


@pytest.fixture(scope="session")
def _psdb_uri_check(request: pytest.FixtureRequest) -> None:
    """Check the server of `--psdb-uri`. pytest repeats a failure without another timeout."""
    try:
        actual = _host_for(request, needs_own=False).admin.server_info()["version"]
    except libraries.pymongo.errors.PyMongoError as error:
        message = f"cannot use the server of --psdb-uri: {error}"
        raise pytest.fail.Exception(message, pytrace=False) from None
    wanted = settings.mongodb_version(request.config)
    if wanted is not None and not actual.startswith(f"{wanted}."):
        message = f"psdb_mongodb_version is {wanted}, but the server of --psdb-uri is {actual}"
        with warnings.catch_warnings(action="always"):  # `-W error` would fail every test
            warnings.warn(message, stacklevel=1)


@pytest.fixture
def _psdb_server(request: pytest.FixtureRequest) -> Host:
    """The server that hosts this test's database."""
    if settings.text(request.config, "psdb_uri", ""):
        request.getfixturevalue("_psdb_uri_check")  # after any fixture that starts that server
    return _host_for(request, needs_own="_psdb_breakable" in request.fixturenames)


@pytest.fixture
def _psdb_name(request: pytest.FixtureRequest, _psdb_server: Host) -> Iterator[str]:
    """The name of the test's database, which is seeded before the test and dropped after it."""
    run = _run_of(request.config)
    test = re.sub(r"\W+", "_", request.node.name, flags=re.ASCII)[:_NAME_CHARACTERS_MAX]
    name = f"{test}_{run.token}_{next(_numbers)}"
    _psdb_server.prepare(name)
    run.database = _psdb_server, name
    try:
        for directory in _seed_directories(request):
            _seed(_psdb_server.admin[name], directory, request.config)
        yield name
    finally:
        run.undo_leftovers(name)
        if run.database is not None:
            run.database = None
            _psdb_server.drop(name)


def _seed_directories(request: pytest.FixtureRequest) -> list[Path]:
    if (marker := request.node.get_closest_marker("psdb_seed")) is not None:
        if marker.kwargs:
            pytest.fail("psdb_seed takes only directories, and no keywords", pytrace=False)
        return [Path(request.node.reportinfo()[0]).parent / name for name in marker.args]
    config = request.config
    name = settings.text(config, "psdb_seed", "")
    return [(config.inipath.parent if config.inipath else config.rootpath) / name] if name else []


def _seed(database: Database[Any], directory: Path, config: pytest.Config) -> None:
    is_basic = settings.is_on(config, "psdb_seed_basic_types")
    try:
        for warning in psdb.testing.seeding.seed(database, directory, basic_types=is_basic):
            warnings.warn(warning, stacklevel=1)
    except psdb.testing.seeding.SeedError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None


@pytest.fixture
def mongo_db(_psdb_server: Host, _psdb_name: str) -> Database[dict[str, Any]]:
    """A new database that is private to the test and dropped after it."""
    return _psdb_server.shared_client()[_psdb_name]


@pytest.fixture
def mongo_uri(_psdb_server: Host, _psdb_name: str) -> str:
    """A connection string whose default database is that of `mongo_db`."""
    return psdb.testing.hosts.with_database(_psdb_server.uri, _psdb_name)


@pytest.fixture
def mongo_client(
    pytestconfig: pytest.Config, _psdb_server: Host, _psdb_name: str
) -> Iterator[MongoClient[dict[str, Any]]]:
    """A client of `mongo_uri` that is private to the test."""
    with _psdb_server.client(_psdb_name) as client:
        yield client
        _run_of(pytestconfig).undo_leftovers(_psdb_name)  # a fail point can delay the close


@pytest.fixture(scope="session")
def mongo_server_uri(request: pytest.FixtureRequest) -> str:
    """The connection string of the server behind `mongo_db`, for fixtures of any scope."""
    return _host_for(request, needs_own=False).uri


def _async_fixture(*, for_asyncio: bool) -> Any:
    """Create the async database fixture for either pytest-asyncio or anyio."""

    async def database(
        pytestconfig: pytest.Config, _psdb_server: Host, _psdb_name: str
    ) -> AsyncIterator[AsyncDatabase[dict[str, Any]]]:
        async with _psdb_server.async_client() as client:
            yield client[_psdb_name]
            _run_of(pytestconfig).undo_leftovers(_psdb_name)  # a fail point can delay the close

    if for_asyncio:
        # Equivalent to pytest_asyncio.fixture, which strict mode requires, without importing it.
        setattr(database, "_force_asyncio_fixture", True)  # noqa: B010 -- mypy rejects the assignment
    return pytest.fixture(database)


_psdb_anyio_db = _async_fixture(for_asyncio=False)
_psdb_asyncio_db = _async_fixture(for_asyncio=True)


@pytest.fixture
def async_mongo_db(
    request: pytest.FixtureRequest, _psdb_server: Host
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
