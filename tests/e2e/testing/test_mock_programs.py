"""`psdb.mock` in programs of their own: its host's life, what they patch, and pytest's options."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from psdb.testing import Standalone
from psdb.testserver.mock_host import switches
from support import plugin_kit
from support.downloads import python_packages
from support.processes import runs
from support.waiting import wait_until

pytestmark = pytest.mark.long

START = """
import atexit, os, signal, sys, threading, unittest.mock, warnings
def use(**options):
    client = mock.MongoClient(**options)
    client.shop.orders.insert_one({"_id": 1, "text": "x" * 100_000})
    assert client.shop.orders.distinct("_id") == [1]
    return client
"""
IMPORT = "from psdb import mock\n"


def run(program: str, **environment: str) -> str:
    done = subprocess.run(
        [sys.executable, "-W", "error::ResourceWarning", "-c", START + program],
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert (done.stderr, done.returncode) == ("", 0)
    return done.stdout


FORKS = """
client = use()
if not os.fork():
    warnings.simplefilter("ignore")  # about what it has inherited
    use()
    client.shop.orders.insert_one({"_id": 2})
    del client
    sys.exit()
assert os.wait()[1] == 0
assert client.shop.orders.distinct("_id") == [1, 2]
"""


@pytest.mark.parametrize(
    "body",
    ["", "client = use()", "use(); os._exit(0)", FORKS],
    ids=["unused", "exit", "crash", "fork"],
)
def test_a_program_leaves_nothing_behind(tmp_path: Path, body: str) -> None:
    show = "print(mock.host._current.process.pid, flush=True)\n"
    pid = int(run(IMPORT + show + body, TMPDIR=str(tmp_path)))
    wait_until(lambda: not runs(pid), "its host is gone")
    assert not list(tmp_path.iterdir())


def test_the_exit_does_not_wait_for_the_host() -> None:
    stop = "process = mock.host._current.process; process.send_signal(signal.SIGSTOP)\n"
    pid = int(run(f"{IMPORT}{stop}print(process.pid)"))
    if runs(pid):
        os.kill(pid, signal.SIGCONT)
    wait_until(lambda: not runs(pid), "its host is gone")


def test_exit_handlers_and_threads_find_the_host() -> None:
    program = f"""
atexit.register(lambda: print(client.shop.orders.distinct("_id"), use().port))
{IMPORT}
client = use()
threading.Thread(target=lambda: (threading.main_thread().join(), print(use().port))).start()
"""
    assert run(program) == "27017\n[1] 27017\n"


def test_the_first_client_is_independent_of_what_a_test_has_patched() -> None:
    program = """
names = (
    "builtins.open json.dumps json.loads os.read os.write subprocess.Popen sys.executable "
    "tempfile.TemporaryFile tempfile.mkdtemp threading.Thread time.sleep"
)
for name in names.split():
    unittest.mock.patch(name, side_effect=AssertionError(name)).start()
os.environ.clear()
print(use().server_info()["version"])
"""
    assert run(IMPORT + program, PSDB_MONGODB_VERSION="7.0") == "7.0.0\n"


GEVENT = "import gevent.monkey; warnings.simplefilter('ignore'); gevent.monkey.patch_all()\n"
GREENLETS = "print(len(gevent.joinall([gevent.spawn(use) for _ in range(40)], raise_error=True)))"
WAITING_GREENLET = """
def wait(orders):
    with orders.watch() as changes:
        gevent.spawn_later(0.1, orders.insert_one, {"_id": 40})
        print(next(changes)["documentKey"]["_id"])
wait(use().shop.orders)
import gc; gc.collect()  # under gevent, PyMongo's finalizers fail during the exit
"""
PYFAKEFS = """
from pyfakefs.fake_filesystem_unittest import Patcher
with Patcher():
    with mock.patch():
        print(len([use() for _ in range(40)]))
"""


@pytest.mark.external
@pytest.mark.parametrize(
    ("package", "program"),
    [
        ("gevent==26.9.0", IMPORT + GEVENT + GREENLETS),
        ("gevent==26.9.0", GEVENT + IMPORT + GREENLETS),
        ("gevent==26.9.0", IMPORT + GEVENT + WAITING_GREENLET),
        ("pyfakefs==6.3.2", IMPORT + PYFAKEFS),
    ],
    ids=["gevent later", "gevent first", "gevent waits", "pyfakefs"],
)
def test_libraries_that_replace_the_system_s_modules(package: str, program: str) -> None:
    assert run(program, PYTHONPATH=str(python_packages(package))) == "40\n"


def test_a_paused_host_still_creates_deployments() -> None:
    """Each pause exceeds the time within which a member must reach another."""
    program = """
from concurrent.futures import ThreadPoolExecutor
use()
process = mock.host._current.process
with ThreadPoolExecutor(8) as threads:
    results = [threads.submit(use) for _ in range(48)]
    for waited in (8, 24):
        results[waited].result()
        process.send_signal(signal.SIGSTOP)
        threading.Event().wait(2.2)
        process.send_signal(signal.SIGCONT)
    print(len([result.result() for result in results]))
"""
    assert run(IMPORT + program) == "48\n"


def test_a_killed_host_is_replaced() -> None:
    kill = "use(); process = mock.host._current.process; process.kill(); process.wait()\n"
    assert run(f"{IMPORT}{kill}print(use().port)") == "27017\n"


def test_a_host_that_cannot_start_is_reported_with_its_error(tmp_path: Path) -> None:
    (tmp_path / "uvloop.py").write_text("raise ImportError('a broken library')")
    program = "try: use()\nexcept RuntimeError as error: print(error)"
    assert "a broken library" in run(IMPORT + program, PYTHONPATH=str(tmp_path))


def test_retained_clients_may_outnumber_the_file_descriptors() -> None:
    program = f"""
import resource
resource.setrlimit(resource.RLIMIT_NOFILE, (128, 128))
{IMPORT}
clients = [use() for _ in range(150)]
print(sum(client.shop.orders.count_documents({{}}) for client in clients))
"""
    assert run(program) == "150\n"


WORKLOAD = """
import random
from pymongo.read_concern import ReadConcern
for seed in range(3):
    rng, client = random.Random(seed), mock.MongoClient()
    orders = client.shop.get_collection("orders", read_concern=ReadConcern("linearizable"))
    steps = [
        lambda n: orders.replace_one({"_id": n}, {"text": "x" * 3000 * n}, upsert=True).did_upsert,
        lambda n: orders.update_many({"_id": {"$gt": n}}, {"$inc": {"n": 1}}).modified_count,
        lambda n: orders.delete_one({"_id": n}).deleted_count,
        lambda n: sorted(orders.distinct("n")),
        lambda n: client.shop.orders.create_index(f"f{n}"),
        lambda n: client.admin.command("fsync")["ok"],
        lambda n: threading.Event().wait(0.02 * n),  # the longer ones let the ticks pause
    ]
    print([rng.choice(steps)(rng.randrange(12)) for _ in range(50)])
    print(list(orders.find()), client.shop.command("validate", "orders")["valid"])
print(len(os.listdir(os.environ["TMPDIR"])), mock.host._current.process.pid)
"""


def test_the_host_s_optimizations_change_no_answer(tmp_path: Path) -> None:
    answers = set()
    for disabled, directories in (("", 0), ("memoryDisk,restingTicks", 3)):
        output = run(IMPORT + WORKLOAD, TMPDIR=str(tmp_path), **{switches.VARIABLE: disabled})
        transcript, count, pid = output.rsplit(maxsplit=2)
        answers.add(transcript)
        assert int(count) == directories
        wait_until(lambda pid=int(pid): not runs(pid), "its host is gone")
        assert not list(tmp_path.iterdir())
    assert len(answers) == 1


def test_an_unknown_switch_is_refused() -> None:
    program = "try: use()\nexcept RuntimeError as error: print(error)"
    assert "must list only these names" in run(IMPORT + program, **{switches.VARIABLE: "disk"})


# -- pytest ----------------------------------------------------------------------------------------

VERSION = """
from conftest import early, mock

def test_it():
    for client in (early, mock.MongoClient()):
        assert client.server_info()["version"] == mock.SERVER_VERSION == "7.0.0"
"""
SCANS = """
import pytest
from conftest import early, mock

@pytest.mark.parametrize("query", ["_id", "plain"])
@pytest.mark.parametrize("when", ["early", "late"])
def test_it(when, query):
    orders = (early if when == "early" else mock.MongoClient()).shop.orders
    orders.insert_one({})
    orders.find_one({query: 1})
"""


def run_pytest(directory: Path, tests: str, *flags: str) -> str:
    (directory / "conftest.py").write_text(f"{IMPORT}early = mock.MongoClient()")
    return plugin_kit.run(directory, *flags, tests=tests)


@pytest.mark.parametrize(
    "flags", [("--psdb-mongodb-version=7.0", "-n1"), ("-o", "psdb_mongodb_version=7.0")]
)
def test_pytest_selects_the_version(tmp_path: Path, flags: tuple[str, ...]) -> None:
    assert "1 passed" in run_pytest(tmp_path, VERSION, *flags)


def test_pytest_forbids_scans(tmp_path: Path) -> None:
    output = run_pytest(tmp_path, SCANS, "--psdb-forbid-scans")
    assert "2 failed, 2 passed" in output
    assert all(f"FAILED test_it.py::test_it[{when}-plain]" in output for when in ("early", "late"))


def test_mock_clients_never_use_the_server_of_psdb_uri(
    tmp_path: Path, standalone: Standalone
) -> None:
    output = run_pytest(tmp_path, SCANS, "-v", "--psdb-uri", standalone.uri)
    assert "clients of psdb.mock do not use it" in output
    assert "4 passed" in output
    assert "shop" not in standalone.client().list_database_names()
