"""The parts of a server that depend on the operating system."""

from __future__ import annotations

import sys

import pytest
import trustme
from pymongo.errors import ExecutionTimeout

from psdb.launch import first_user


def test_diagnostics_describe_the_machine(start):
    client = start().client
    assert client.admin.command("hostInfo")["system"]["memSizeMB"] > 100
    status = client.admin.command("serverStatus")
    assert status["mem"]["resident"] > 10
    assert status["extra_info"]["user_time_us"] > 0
    client.app.notes.insert_one({})
    assert client.app.command("dbStats")["fsTotalSize"] > 0


def test_a_server_that_prints_to_a_terminal_prompts_only_if_it_reads_one(monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert not first_user.can_prompt()


def test_scripts_run_and_can_be_interrupted(start):
    notes = start().client.app.notes
    notes.insert_many([{"_id": 1}, {"_id": 2}])
    with pytest.raises(ExecutionTimeout):
        notes.find_one({"$where": "while (true) {}"}, max_time_ms=500)
    assert list(notes.find({"$where": "this._id > 1"})) == [{"_id": 2}]


def test_collations_use_icu(start):
    words = start().client.app.words
    words.insert_many([{"_id": word} for word in ("chata", "hora", "cena")])
    found = words.find(collation={"locale": "cs"}).sort("_id")
    assert [word["_id"] for word in found] == ["cena", "hora", "chata"]


def test_a_sort_spills_to_disk(start):
    client = start("--setParameter=internalQueryMaxBlockingSortMemoryUsageBytes=100000").client
    client.app.notes.insert_many([{"n": -number, "pad": "x" * 500} for number in range(2000)])
    found = client.app.notes.aggregate([{"$sort": {"n": 1}}], allowDiskUse=True)
    assert [note["n"] for note in found] == list(range(-1999, 1))


def test_the_log_is_rotated_while_it_is_open(start, tmp_path):
    start(f"--logpath={tmp_path / 'psdb.log'}").client.admin.command("logRotate")
    assert len(list(tmp_path.glob("psdb.log*"))) == 2


def test_clients_connect_with_tls(start, tmp_path):
    authority, pem, ca = trustme.CA(), str(tmp_path / "server.pem"), str(tmp_path / "ca.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    authority.cert_pem.write_to_path(ca)
    flags = ("--tlsMode=requireTLS", f"--tlsCertificateKeyFile={pem}", f"--tlsCAFile={ca}")
    server = start(*flags, "--tlsAllowConnectionsWithoutCertificates", tls=True, tlsCAFile=ca)
    assert server.client.app.notes.insert_one({"_id": 1}).inserted_id == 1
