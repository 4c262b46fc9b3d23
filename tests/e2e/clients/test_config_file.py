"""`--config FILE`: mongod's YAML."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from pymongo import MongoClient

from psdb.directory.layout import Layout
from psdb.directory.shape import Shape
from psdb.launch.child_arguments import command_line
from psdb.launch.options.config_file import expanded
from psdb.launch.options.config_reader import ConfigError
from psdb.launch.options.parsing import parse
from support.errors import code_of
from support.servers import Server

WHOLE = """
net: {port: 27027, bindIp: "127.0.0.1,::1", compression: {compressors: snappy}}
storage:
  dbPath: /data/x
  oplogMinRetentionHours: 1.5
  wiredTiger: {engineConfig: {cacheSizeGB: 0.5}}
replication: {oplogSizeMB: 200, replSetName: rs}
systemLog: {destination: file, path: /log/x, logAppend: true, verbosity: 2}
security: {javascriptEnabled: false, authorization: disabled}
sharding: {clusterRole: shardsvr}
operationProfiling: {mode: "off", slowOpThresholdMs: 20, slowOpSampleRate: 0.5}
processManagement: {fork: false}
setParameter: {ttlMonitorSleepSecs: 5, enableTestCommands: true}
"""
AUTHORIZED = "security:\n  authorization: enabled\n"


def written(tmp_path: Path, text: str) -> str:
    path = tmp_path / "psdb.yaml"
    path.write_text(text)
    return str(path)


def test_every_option_becomes_its_flag(tmp_path: Path) -> None:
    options = parse(["shardsvr", "--config", written(tmp_path, WHOLE)])
    assert (options.port, options.bind_ip) == (27027, "127.0.0.1,::1")
    assert (options.dbpath, options.oplogSize, options.replSet) == ("/data/x", 200, "rs")
    assert (options.wiredTigerCacheSizeGB, options.oplogMinRetentionHours) == (0.5, 1.5)
    assert (options.logpath, options.verbose, options.noscripting) == ("/log/x", 2, True)
    assert (options.slowms, options.slowOpSampleRate) == (20, 0.5)
    assert options.parameters == {"ttlMonitorSleepSecs": "5", "enableTestCommands": "true"}
    assert options.networkMessageCompressors == "snappy"


def test_flags_win_over_the_file(tmp_path: Path) -> None:
    path = written(tmp_path, "net: {port: 1}\nsetParameter: {ttlMonitorSleepSecs: 5}")
    options = parse(
        ["up", "--port", "2", f"--config={path}", "--setParameter", "ttlMonitorSleepSecs=6"]
    )
    assert (options.port, options.parameters) == (2, {"ttlMonitorSleepSecs": "6"})


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("net: {tls: {FIPSMode: true}}", "net.tls.FIPSMode"),
        ("processManagement: {fork: maybe}", "processManagement.fork"),
        ("systemLog.component.query.verbosity: 6", "query.verbosity"),
        ("security.clusterIpSourceAllowlist: [10.0.0.0/8]", "cannot enforce"),
        ("auth=true\nauth=false", "duplicate key: auth"),
        ("port=1\nauth", "line 2"),
        ("port=1\nauht=true", "auht"),
        ("sharding: {clusterRole: configsvr}", "sharding.clusterRole"),
        ("systemLog: {verbosity: 9}", "systemLog.verbosity"),
        ("net: {port: [1]}", "net.port"),
        ("operationProfiling: {mode: 2}", "operationProfiling.mode"),
        ("nonsense: 1", "nonsense"),
        ("a: [", "not valid YAML"),
        ("- 1", "must contain a YAML mapping"),
        (AUTHORIZED + "  authorization: disabled", "duplicate key: security.authorization"),
        (AUTHORIZED + AUTHORIZED, "duplicate key: security.authorization"),
        (AUTHORIZED + "security.authorization: disabled", "duplicate key: security.authorization"),
        (AUTHORIZED + "security:", "'security' is repeated without options"),
        ("security:\n" + AUTHORIZED, "'security' is repeated without options"),
        ("net: {port: 1}\n---\n" + AUTHORIZED, "one YAML document"),
        ("security: {<<: {authorization: enabled}}", "security.<<.authorization"),
        ("security: {authorization: }", "security.authorization"),
        ("setParameter: {a: 1, a: 2}", "duplicate key: setParameter.a"),
        ("setParameter: {a: 1}\nsetParameter: {b: 2}", "duplicate key: setParameter"),
        ("net: &loop {net: *loop}", "does not name an option"),
    ],
)
def test_invalid_options_are_rejected_by_name(tmp_path: Path, text: str, named: str) -> None:
    with pytest.raises(ConfigError, match=named):
        expanded(["shardsvr", "-f", written(tmp_path, text)])
    with pytest.raises(SystemExit) as ended:
        parse(["shardsvr", "--config", written(tmp_path, text)])
    assert ended.value.code == 2


@pytest.mark.parametrize(("mode", "level"), [("off", None), ("slowOp", 1), ("all", 2)])
def test_the_profilers_mode_is_a_level(tmp_path: Path, mode: str, level: int | None) -> None:
    path = written(tmp_path, f"operationProfiling: {{mode: {mode}}}")
    assert parse(["shardsvr", "-f", path]).profile == level


def test_settings_reach_child_processes(tmp_path: Path) -> None:
    path = written(tmp_path, "operationProfiling: {slowOpThresholdMs: 7}\nstorage: {dbPath: x}")
    options = parse(["up", "--replicas", "3", "--config", path])
    layout = Layout.plan(tmp_path / "x", Shape("", 3, 1, 1, 1), 1000, lambda: 2000)
    for process in layout.processes:
        assert "--slowms=7" in command_line(options, layout, process)


@pytest.mark.long
def test_a_server_runs_on_a_file(tmp_path: Path) -> None:
    storage = f"storage: {{dbPath: {tmp_path / 'data'}}}\n"
    path = written(tmp_path, storage + "operationProfiling: {slowOpThresholdMs: 33}")
    server = Server(["shardsvr", "--config", path], tmp_path / "data")
    with server, MongoClient(server.uri) as client:
        assert client.test.command("profile", -1)["slowms"] == 33
        parsed = client.admin.command("getCmdLineOpts")["parsed"]
        assert parsed["config"] == path
        assert "sharding" not in parsed  # it belongs to no cluster
        assert parsed["operationProfiling"] == {"slowOpThresholdMs": 33}
    assert (tmp_path / "data" / "journal").is_dir()


PACKAGED = """
# Where and how to store data.
storage:
  dbPath: {directory}/data
#  engine:
#  wiredTiger:

# where to write logging data.
systemLog:
  destination: file
  logAppend: true
  path: {directory}/mongod.log

# network interfaces
net:
  port: 27017
  bindIp: 127.0.0.1

# how the process runs
processManagement:
  timeZoneInfo: /usr/share/zoneinfo

security:
#  authorization: enabled
#replication:
"""
"""The file from MongoDB's packages, with one empty section uncommented."""


def test_the_file_of_mongodbs_packages(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    options = parse(["shardsvr", "-f", written(tmp_path, PACKAGED.format(directory=tmp_path))])
    assert (options.port, options.dbpath) == (27017, f"{tmp_path}/data")
    (warning,) = capsys.readouterr().err.splitlines()
    assert "'processManagement.timeZoneInfo' has no effect" in warning


@pytest.mark.parametrize(
    "rest",
    [
        "security:\n  javascriptEnabled: false",
        "security.javascriptEnabled: 'false'",
        "security: {}\nsecurity: {javascriptEnabled: {value: false}}\n---\n",
        "systemLog: {quiet: &no false}\nsecurity: {javascriptEnabled: *no}",
    ],
)
def test_repeated_sections_are_merged(tmp_path: Path, rest: str) -> None:
    options = parse(["shardsvr", "-f", written(tmp_path, AUTHORIZED + rest)])
    assert (options.auth, options.noscripting) == (True, True)


@pytest.mark.parametrize("name", ["007", "on", "1.10", "1_000", "2024-01-01"])
def test_a_value_keeps_its_spelling(tmp_path: Path, name: str) -> None:
    path = written(tmp_path, f"replication:\n  replSetName: {name}")
    assert parse(["shardsvr", "-f", path]).replSet == name


def test_a_repeated_section_keeps_authorization_on(tmp_path: Path) -> None:
    path = written(tmp_path, AUTHORIZED + "security:\n  javascriptEnabled: false")
    server = Server(["shardsvr", "-f", path, "--dbpath", str(tmp_path / "data")], tmp_path / "data")
    with server, MongoClient(server.uri) as client:
        assert code_of(lambda: client.test.c.insert_one({})) == 13


@pytest.mark.long
@pytest.mark.parametrize("module", ["psdb.mongod", "psdb.container"])
def test_the_launcher_and_the_image_refuse_a_repeated_option(tmp_path: Path, module: str) -> None:
    path = written(tmp_path, AUTHORIZED + "  authorization: disabled")
    command = [sys.executable, "-m", module, "mongod", "-f", path, "--dbpath", tmp_path]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert result.returncode == 2
    assert "duplicate key: security.authorization" in result.stderr
