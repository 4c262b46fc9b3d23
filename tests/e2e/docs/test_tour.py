"""`make demo`: the tour runs to its end, verifies its writes, and leaves nothing behind."""

from __future__ import annotations

import importlib
import os
import re
import signal
import subprocess
import sys

import pytest
from pymongo import MongoClient
from pymongo.errors import ConnectionFailure

from support.sources import ROOT

SCRIPT = ROOT / "examples/tour.py"


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_tour(tmp_path):
    with subprocess.Popen(
        [sys.executable, SCRIPT],
        env={**os.environ, "TMPDIR": str(tmp_path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        process_group=0,
    ) as tour:
        try:
            output = ""
            while "Connect with" not in output and (line := tour.stdout.readline()):
                output += line
            assert "Connect with" in output, output
            uri = output.split()[-1]
            with MongoClient(uri) as client:
                zips = list(client.demo.zips.find({}, {"deliveries": 1}))
        finally:
            os.killpg(tour.pid, signal.SIGINT)  # as Ctrl-C does
        assert (tour.stdout.read(), tour.wait()) == ("", 0)

    assert "find({'state': 'CA'}) reaches shard0\n" in output
    assert "find({'city': 'Springfield'}) reaches shard0 and shard1\n" in output
    assert (output.count("Elected"), output.count("longest wait")) == (2, 5)
    assert re.search(r"Documents: .* [1-9][\d,]+ on shard2", output)
    verified = re.search(r"Verified ([\d,]+) acknowledged writes: 0 lost, 0 repeated", output)
    acknowledged = int(verified[1].replace(",", ""))
    assert len(zips) == 42_788
    assert sum(len(each.get("deliveries", ())) for each in zips) >= acknowledged > 100
    assert re.search(r'\{"c":.*"deliveries":\[', output)

    assert not list(tmp_path.iterdir())
    with MongoClient(uri, serverSelectionTimeoutMS=100) as client, pytest.raises(ConnectionFailure):
        client.admin.command("ping")


@pytest.mark.parametrize(
    ("stored", "report"), [([1, 3], "1 lost, 0 repeated"), ([1, 2, 2, 3], "0 lost, 1 repeated")]
)
def test_a_lost_or_repeated_write_fails_the_tour(monkeypatch, capsys, stored, report):
    monkeypatch.syspath_prepend(SCRIPT.parent)
    with pytest.raises(SystemExit, match="FAILED"):
        importlib.import_module("tour").verify([{"deliveries": stored}, {}], [1, 2, 3])
    assert report in capsys.readouterr().out
