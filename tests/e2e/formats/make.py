"""Generates the format fixtures of a release: its data directories and their expected contents.

    git worktree add --detach /tmp/released COMMIT && make -C /tmp/released install
    .venv/bin/python tests/e2e/formats/make.py /tmp/released

This writes `tests/e2e/formats/COMMIT/`, with NAME.tar.xz for each data directory and NAME.json for
the data that clients read from it. `test_released_formats.py` opens every fixture set with the
current code. Run the script once for each release that changes a format. Never change an existing
set, because it represents the data on users' disks. The script requires Linux: each replica set
member listens on its own address (127.0.8.1, …), which later identifies it on the simulated
network.

| fixture | content |
|---|---|
| one-process | `psdb up`, shut down cleanly |
| killed | `psdb up`, killed during a checkpoint; several segments, compacted files |
| processes | `psdb up --replset rs0 --replicas 2`, shut down cleanly |
| replica-set | three members after two elections, killed |
| sharded | config server and two shards, killed before a migrated range was deleted |
| backup | `psdb backup` of `one-process` while it was running |
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import io
import json
import lzma
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import bson

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from e2e.formats import contents, seed_data
from support.servers import RawClient
from support.waiting import wait_until

Document = dict[str, Any]
HERE = Path(__file__).resolve().parent
WAIT_SECONDS_MAX = 120.0
COLUMNS_MAX = 120
PORT = 27018
HOSTS = ("127.0.8.1", "127.0.8.2", "127.0.8.3")
CONFIG_HOST, ROUTER_HOST = "127.0.8.8", "127.0.8.9"
PROCESSES = ("--replset", "rs0", "--replicas", "2", "--port", "24417")


class Release:
    """A work tree with the program of a release.

    Args:
        tree: Where it is checked out and installed.

    """

    def __init__(self, tree: Path) -> None:
        self.tree = tree
        self.python = str(tree / ".venv/bin/python")

    def commit(self) -> str:
        """Return the short name of the commit."""
        command = ["git", "-C", str(self.tree), "rev-parse", "--short=7", "HEAD"]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    @contextmanager
    def running(
        self, dbpath: Path, *arguments: str, host: str = "127.0.0.1", port: int = 0
    ) -> Iterator[Running]:
        """Run a server, and shut it down cleanly at the end if it is still running."""
        log_path = dbpath.parent / f"{dbpath.name}.log"
        command = [self.python, "-m", "psdb", *arguments, "--bind_ip", host, "--port", str(port)]
        with log_path.open("wb") as log:
            process = subprocess.Popen(
                command, cwd=self.tree, stdout=log, stderr=log, stdin=subprocess.DEVNULL
            )
        try:
            yield Running(
                process,
                (
                    host,
                    wait_until(
                        lambda: listening_port(process, log_path),
                        seconds=WAIT_SECONDS_MAX,
                        strict=True,
                    ),
                ),
            )
        finally:
            if process.poll() is None:
                process.terminate()
                assert process.wait(60) == 0, log_path.read_text()[-3000:]

    def tool(self, *arguments: str) -> None:
        """Run one of the program's tools."""
        subprocess.run([self.python, "-m", "psdb", *arguments], cwd=self.tree, check=True)


class Running:
    """A server that runs."""

    def __init__(self, process: subprocess.Popen[bytes], address: tuple[str, int]) -> None:
        self.process = process
        self.address = address
        self.client = RawClient(address)

    def kill(self) -> None:
        """Kill the server, as a crash would."""
        self.process.kill()
        self.process.wait()

    async def ask(self, db: str, command: Document) -> bytes:
        """Send a command; return the reply's bytes."""
        return self.client.reply_to({**command, "$db": db})

    def send(self, db: str, command: Document) -> Document:
        """Run a command that must succeed."""
        return asyncio.run(contents.ask_for(self.ask, db, command))

    def is_primary(self) -> bool:
        """Return whether the server accepts writes."""
        return bool(self.send("admin", {"hello": 1})["isWritablePrimary"])


def listening_port(process: subprocess.Popen[bytes], log: Path) -> int:
    """Return the port in a server's log, or 0 if it has not been logged yet."""
    assert process.poll() is None, log.read_text()
    for line in log.read_text().splitlines():
        if '"Waiting for connections"' in line and line.endswith("}"):
            return int(json.loads(line)["attr"]["port"])
    return 0


# -- keeping ---------------------------------------------------------------------------------------


def fill(server: Running) -> list[Document]:
    """Store some of everything, with checkpoints between; return the retryable writes."""
    seed_data.make_catalog(server.send)
    server.send("admin", {"fsync": 1})
    seed_data.change_documents(server.send)
    seed_data.change_settings(server.send)
    answers = write_retryably(server, "retried")
    seed_data.change_catalog(server.send)
    return answers


def write_retryably(server: Running, collection: str, session: int = 1) -> list[Document]:
    """Run retryable writes, and return each with its reply."""
    return [
        {
            "command": base64.b64encode(bson.encode(command)).decode(),
            "answer": asyncio.run(contents.answer(server.ask, command)),
        }
        for command in seed_data.retryable_writes(collection, session)
    ]


def describe(server: Running, retried: list[Document], *, sharded: bool = False) -> Document:
    """Return the data that the test compares: contents, replies and the current time."""
    found = asyncio.run(contents.contents(server.ask, sharded=sharded))
    return {"at_ms": int(time.time() * 1000), "contents": found, "retried": retried}


def keep(target: Path, directory: Path, described: Document) -> None:
    """Write the archive and the description of a data directory."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(directory.rglob("*")):
            if path.name in ("psdb.lock", "server.json"):
                continue
            info = archive.gettarinfo(path, path.relative_to(directory).as_posix())
            info.uid = info.gid = 0
            info.uname = info.gname = ""
            info.mtime = 0
            if path.is_file():
                with path.open("rb") as file:
                    archive.addfile(info, file)
            else:
                archive.addfile(info)
    target.mkdir(parents=True, exist_ok=True)
    (target / f"{directory.name}.tar.xz").write_bytes(lzma.compress(data.getvalue(), preset=9))
    (target / f"{directory.name}.json").write_text(laid_out(described) + "\n", encoding="utf-8")


def laid_out(value: Any, depth: int = 0) -> str:
    """Return JSON text in which each value that fits on one line is written on one line."""
    short = json.dumps(value, ensure_ascii=False)
    if len(short) + depth < COLUMNS_MAX or not isinstance(value, dict | list):
        return short
    indent = "\n" + " " * (depth + 1)
    if isinstance(value, list):
        rows = [laid_out(one, depth + 1) for one in value]
        return f"[{indent}{f',{indent}'.join(rows)}{indent[:-1]}]"
    rows = [
        f"{json.dumps(key, ensure_ascii=False)}: {laid_out(one, depth + 1)}"
        for key, one in value.items()
    ]
    return f"{{{indent}{f',{indent}'.join(rows)}{indent[:-1]}}}"


# -- fixtures --------------------------------------------------------------------------------------


def one_process(release: Release, scratch: Path, target: Path) -> None:
    """`psdb up`, a backup while it runs, and a clean shutdown."""
    directory, backup = scratch / "one-process", scratch / "backup"
    with release.running(directory, "up", "--dbpath", str(directory)) as server:
        retried = fill(server)
        described = describe(server, retried)
        uri = f"mongodb://127.0.0.1:{server.address[1]}/"
        release.tool("backup", str(backup), "--uri", uri)
        keep(target, backup, described)
        server.send("shop", {"insert": "after the backup", "documents": [{"_id": 1}]})
        described = describe(server, retried)
    keep(target, directory, described)


def killed(release: Release, scratch: Path, target: Path) -> None:
    """`psdb up` with a long log, killed while a checkpoint has written files but no manifest."""
    directory = scratch / "killed"
    flags = ("up", "--dbpath", str(directory), "--oplogSize", "10")
    for attempt in range(1, 20):
        with release.running(directory, *flags) as server:
            if not (directory / "shard0/manifest.json").exists() or not _is_filled(server):
                retried = fill(server)
                _write_much(server)
            server.send(
                "shop",
                {
                    "insert": "behind",
                    "documents": [{"text": seed_data.filler(200_000)} for _ in range(15)],
                },
            )
            retried += write_retryably(server, f"retried {attempt}", 10 * attempt)
            seed_data.change_documents(server.send)
            described = describe(server, retried)
            before = _data_files(directory)
            server.client.send({"fsync": 1, "$db": "admin"})
            wait_until(
                lambda before=before: _data_files(directory) != before,
                seconds=WAIT_SECONDS_MAX,
                strict=True,
            )
            server.kill()
        if _left_over(directory / "shard0"):
            break
    else:
        raise AssertionError("no checkpoint could be interrupted")
    segments = [path.stat().st_size for path in (directory / "shard0/journal").iterdir()]
    assert len(segments) > 2, segments
    keep(target, directory, described)


def _is_filled(server: Running) -> bool:
    return bool(server.send("shop", {"count": "large"})["n"])


def _write_much(server: Running) -> None:
    """Fill segments, and replace documents until their file is compacted."""
    for turn in range(8):
        server.send(
            "shop",
            {
                "update": "large",
                "updates": [
                    {
                        "q": {"_id": n},
                        "u": {"text": seed_data.filler(300_000, turn)},
                        "upsert": True,
                    }
                    for n in range(2)
                ],
            },
        )
        server.send("admin", {"fsync": 1})


def _data_files(directory: Path) -> list[str]:
    return sorted(str(path) for path in (directory / "shard0/data").rglob("*.jsonl"))


def _left_over(member: Path) -> list[str]:
    """Return the data files that the manifest does not name."""
    manifest = (member / "manifest.json").read_text(encoding="utf-8")
    files = [path.relative_to(member).as_posix() for path in (member / "data").rglob("*.jsonl")]
    return [name for name in files if json.dumps(name) not in manifest]


def replica_set(release: Release, scratch: Path, target: Path) -> None:
    """Three members: writes, a leadership transfer, a killed and restarted primary, more writes."""
    directory = scratch / "replica-set"

    def member(host: str) -> Any:
        path = directory / host
        arguments = ("shardsvr", "--dbpath", str(path), "--replSet", "rs0")
        return release.running(path, *arguments, host=host, port=PORT)

    directory.mkdir()
    with ExitStack() as stack:
        servers = {host: stack.enter_context(member(host)) for host in HOSTS}
        servers[HOSTS[0]].send(
            "admin",
            {
                "replSetInitiate": {
                    "_id": "rs0",
                    "settings": {"getLastErrorModes": {"halls": {"hall": 2}}},
                    "members": [
                        {
                            "_id": n,
                            "host": f"{host}:{PORT}",
                            "priority": 1,
                            "tags": {"hall": str(n)},
                        }
                        for n, host in enumerate(HOSTS)
                    ],
                }
            },
        )
        first = wait_until(lambda: _primary(servers), seconds=WAIT_SECONDS_MAX, strict=True)
        retried = fill(servers[first])
        servers[first].send("admin", {"replSetStepDown": 30})
        second = wait_until(lambda: _primary(servers), seconds=WAIT_SECONDS_MAX, strict=True)
        servers[second].send("shop", {"insert": "terms", "documents": [{"_id": "second"}]})
        servers[second].kill()
        rest = {host: server for host, server in servers.items() if host != second}
        third = wait_until(lambda: _primary(rest), seconds=WAIT_SECONDS_MAX, strict=True)
        servers[third].send("shop", {"insert": "terms", "documents": [{"_id": "third"}]})
        servers[second] = stack.enter_context(member(second))
        wait_until(
            lambda: "lastWrite" in servers[second].send("admin", {"hello": 1}),
            seconds=WAIT_SECONDS_MAX,
            strict=True,
        )
        servers[third].send(
            "shop",
            {"insert": "terms", "documents": [{"_id": "all"}], "writeConcern": {"w": "halls"}},
        )
        described = describe(servers[third], retried)
        for server in servers.values():
            server.kill()
    for log in directory.glob("*.log"):
        log.unlink()
    keep(target, directory, described)


def _primary(servers: dict[str, Running]) -> str:
    return next((host for host, server in servers.items() if server.is_primary()), "")


def sharded(release: Release, scratch: Path, target: Path) -> None:
    """Two shards with chunks on both, zones, and a range that waits to be deleted."""
    directory = scratch / "sharded"
    directory.mkdir()
    sets = {"config": CONFIG_HOST, "shard0": HOSTS[0], "shard1": HOSTS[1]}
    with ExitStack() as stack:
        members = {}
        for name, host in sets.items():
            role = "configsvr" if name == "config" else "shardsvr"
            arguments = (role, "--dbpath", str(directory / name), "--replSet", name)
            members[name] = server = stack.enter_context(
                release.running(directory / name, *arguments, host=host, port=PORT)
            )
            config: Document = {"_id": name, "members": [{"_id": 0, "host": f"{host}:{PORT}"}]}
            if name == "config":
                config["configsvr"] = True
            server.send("admin", {"replSetInitiate": config})
            wait_until(server.is_primary, seconds=WAIT_SECONDS_MAX, strict=True)
        router = stack.enter_context(
            release.running(
                scratch / "router",
                "router",
                "--configdb",
                f"config/{CONFIG_HOST}:{PORT}",
                host=ROUTER_HOST,
                port=PORT,
            )
        )
        for name in ("shard0", "shard1"):
            router.send("admin", {"addShard": f"{name}/{sets[name]}:{PORT}", "name": name})
        retried = _spread(router)
        described = describe(router, retried, sharded=True)
        ranges = members["shard0"].send("config", {"count": "rangeDeletions"})["n"]
        assert ranges, "no range waits to be deleted"
        for server in [router, *members.values()]:
            server.kill()
    for log in directory.glob("*.log"):
        log.unlink()
    keep(target, directory, described)


def _spread(router: Running) -> list[Document]:
    """Shard collections by ranges and by hashes, with zones; return the retryable writes."""
    send = router.send
    send("admin", {"balancerStop": 1})
    send("admin", {"enableSharding": "shop", "primaryShard": "shard0"})
    for name, key, options in (
        ("ranged", {"k": 1}, {}),
        ("hashed", {"_id": "hashed"}, {}),
        ("compound", {"a": 1, "b": "hashed"}, {}),
        ("unique", {"u": 1}, {"unique": True}),
    ):
        send("admin", {"shardCollection": f"shop.{name}", "key": key, **options})
    for shard, zone in (("shard0", "low"), ("shard1", "high")):
        send("admin", {"addShardToZone": shard, "zone": zone})
    send("admin", {"split": "shop.ranged", "middle": {"k": 20}})
    for zone, low, high in (("low", 0, 20), ("high", 20, 40)):
        send(
            "admin",
            {
                "updateZoneKeyRange": "shop.ranged",
                "min": {"k": low},
                "max": {"k": high},
                "zone": zone,
            },
        )
    for name in ("ranged", "hashed", "compound", "unique", "whole"):
        send(
            "shop",
            {
                "insert": name,
                "documents": [{"_id": n, "k": n, "a": n % 4, "b": n, "u": n} for n in range(40)],
            },
        )
    send("shop", {"createIndexes": "ranged", "indexes": [{"key": {"b": 1}, "name": "b"}]})
    retried = write_retryably(router, "ranged")
    # An open cursor on the range prevents its deletion after the migration.
    send("shop", {"find": "ranged", "batchSize": 2})
    send("admin", {"moveChunk": "shop.ranged", "find": {"k": 30}, "to": "shard1"})
    send(
        "shop",
        {"update": "ranged", "updates": [{"q": {}, "u": {"$set": {"moved": True}}, "multi": True}]},
    )
    seed_data.change_settings(send)
    return retried


def processes(release: Release, scratch: Path, target: Path) -> None:
    """`psdb up` with one process per member, whose addresses are in `cluster.json`."""
    directory = scratch / "processes"
    command = [release.python, "-m", "psdb", "up", "--dbpath", str(directory), *PROCESSES]
    process = subprocess.Popen(command, cwd=release.tree, stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    assert process.stdout.readline().startswith("PSDB is ready")
    rows = json.loads((directory / "cluster.json").read_text())["processes"]
    servers = {row["name"]: Running(process, ("127.0.0.1", row["port"])) for row in rows}
    primary = servers[wait_until(lambda: _primary(servers), seconds=WAIT_SECONDS_MAX, strict=True)]
    seed_data.make_catalog(primary.send)
    described = describe(primary, write_retryably(primary, "retried"))
    process.terminate()
    assert process.wait(60) == 0
    for log in directory.glob("*.log"):
        log.unlink()
    keep(target, directory, described)


FOLDERS: dict[str, Callable[[Release, Path, Path], None]] = {
    "killed": killed,
    "one-process": one_process,
    "processes": processes,
    "replica-set": replica_set,
    "sharded": sharded,
}


def main() -> None:
    """Generate all fixtures for the release in the given work tree."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("tree", type=Path, help="the release's work tree, installed")
    parser.add_argument("folders", nargs="*", help=f"of {', '.join(FOLDERS)}; all unless named")
    options = parser.parse_args()
    release = Release(options.tree.resolve())
    target = HERE / release.commit()
    with tempfile.TemporaryDirectory() as scratch:
        for name in options.folders or FOLDERS:
            if (target / f"{name}.json").exists():
                parser.error(f"{target / name}.json is there: it stands for what users have")
            FOLDERS[name](release, Path(scratch), target)
    for path in sorted(target.iterdir()):
        print(f"{path.stat().st_size:>9} {path.name}")


if __name__ == "__main__":
    main()
