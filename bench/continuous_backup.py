"""The costs of a continuous backup.

python bench/continuous_backup.py load          the servers' CPU time with and without it
python bench/continuous_backup.py memory [GB]   the peak memory of `psdb backup --continuous`
python bench/continuous_backup.py day           the restore of a day with one write a second
"""

from __future__ import annotations

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import batched
from pathlib import Path

from deployments import psdb
from pymongo import MongoClient
from sides import cpu_seconds

from psdb.archive import objects
from psdb.archive.history import History, Log, histories_in
from psdb.archive.objects import FORMAT, Header, Piece, Record
from psdb.archive.stores import Folder
from psdb_store.log.history import entry_times, position_at

PSDB = [sys.executable, "-m", "psdb"]
DAY = 86_400


def load(directory: Path) -> None:
    for topology in ("default", "sharded"):
        with ExitStack() as stack:
            sides = [
                stack.enter_context(psdb(topology, directory / f"{topology}{len(on)}", flags=on))
                for on in ((), ("--backupTo", "backup"))
            ]
            ratios = []
            for _ in range(3):
                costs = []
                for side in sides:
                    with MongoClient(side.uri) as client:
                        before = side.cpu_seconds()
                        for number in range(5000):
                            client.load.c.insert_one({"n": number, "text": "some text here"})
                            client.load.c.find_one()
                        costs.append(side.cpu_seconds() - before)
                ratios.append(costs[1] / costs[0])
        print(f"{topology}: {statistics.median(ratios):.2f} times the CPU time")


def memory(directory: Path, gigabytes: str = "5") -> None:
    with psdb("default", directory) as server, MongoClient(server.uri) as client:
        for _ in range(int(float(gigabytes) * 100)):
            client.large.c.insert_many({"text": os.urandom(25_000).hex()} for _ in range(200))
        command = [*PSDB, "backup", str(directory / "backup"), "--continuous", "--uri", server.uri]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            print(process.stderr.readline(), end="")
            status = Path(f"/proc/{process.pid}/status").read_text()
            peak = int(status.partition("VmHWM:")[2].split()[0]) / 1000
            print(f"peak memory {peak:.0f} MB, CPU time {cpu_seconds(process.pid):.0f} s")
            process.terminate()


def day(directory: Path) -> None:
    flags = ("--backupTo", "backup", "--durability", "none")
    store = Folder(str(directory / "backup"))
    with psdb("default", directory, flags=flags) as server, MongoClient(server.uri) as client:
        while not list(directory.glob("backup/*/*-last.zst")):
            time.sleep(0.1)
        rng = random.Random(1)
        for number in range(DAY):
            change = {"$set": {"n": number, "text": "some text here"}}
            client.day.c.update_one({"_id": rng.randrange(DAY // 2)}, change, upsert=True)
    history = History(store, *histories_in(store))
    _divide(history)
    first = "{}:{}".format(*divmod(history.fulls[0].time, 1 << 32))
    for name, until in (("its full backup", ["--until", first]), ("the day", [])):
        began = time.monotonic()
        subprocess.run(
            [*PSDB, "restore", store.name, "--dbpath", directory / name, *until], check=True
        )
        print(f"{name}: {time.monotonic() - began:.1f} s")


def _divide(history: History) -> None:
    """Replace the logs by those that a write every second leaves: two in a record, 200 merged."""
    records = [record for log in history.logs for record in history.read_log(log)]
    for log in history.logs:
        history.store.delete(history.name, log.name)
    ends = {piece.path: piece.before for piece in records[0].header.pieces}
    lines = [(p.path, line) for one in records for p, data in one for line in data.splitlines(True)]
    lines.sort(key=lambda one: entry_times(one[1]))
    divided = []
    for number, pair in enumerate(batched(lines, 2, strict=False)):
        data = [b"".join(line for path, line in pair if path == name) for name in ends]
        pieces = [Piece(name, len(own), ends[name]) for name, own in zip(ends, data, strict=True)]
        divided.append(Record(Header(FORMAT, "1", number, pieces, *entry_times(pair[-1][1])), data))
        ends |= {path: position_at(line[:-1]) for path, line in pair}
    for some in batched(divided, 200, strict=False):
        log = Log(1, some[0].header.number, some[-1].header.number)
        history.store.create(history.name, log.name, objects.encode(some))


if __name__ == "__main__":
    if sys.argv[1:2] not in (["load"], ["memory"], ["day"]):
        raise SystemExit(__doc__)
    with tempfile.TemporaryDirectory() as temporary:
        globals()[sys.argv[1]](Path(temporary), *sys.argv[2:])
