"""The table of MongoDB's options, through the launcher and the image, and against real MongoDB."""

from __future__ import annotations

import re
import subprocess
from functools import reduce
from operator import getitem

import pytest
import yaml
from pymongo import MongoClient

from psdb.cli.program import build_parser
from psdb.container import command_lines
from psdb.launch.options import mongodb_options
from psdb.launch.options.config_reader import ConfigError
from psdb.launch.options.mongodb_options import BY_FLAG
from psdb.launch.options.parsing import parse
from psdb.mongod.command_line import CommandLine, as_psdb
from psdb_base.errors import MongoError
from psdb_server import mongodb_parameters
from psdb_server.mongodb_parameters import reason_for
from psdb_server.parameters import PARAMETERS, Parameters
from support.mongodb import Launcher, find_mongod

SAMPLES = {
    "--clusterAuthMode": "keyFile",
    "--wiredTigerCacheSizePct": "0.5",
    "--wiredTigerCollectionBlockCompressor": "none",
    "--wiredTigerJournalCompressor": "none",
    "--wiredTigerStatisticsSetting": "none",
}


@pytest.fixture(params=["launcher", "image"])
def mongod(request, monkeypatch):
    """A function that returns the options for a command line."""
    if request.param == "image":
        has_data = command_lines.data_directory.has_data
        monkeypatch.setattr(  # whatever this machine has in /data/db
            command_lines.data_directory,
            "has_data",
            lambda path: path != command_lines.DATA and has_data(path),
        )
        return lambda *flags: parse(command_lines.as_psdb(["mongod", *flags])[1:])
    return lambda *flags: parse(as_psdb(CommandLine("mongod", list(flags))))


@pytest.fixture
def file(tmp_path):
    def write(text):
        (tmp_path / "mongod.conf").write_text(text)
        return f"--config={tmp_path / 'mongod.conf'}"

    return write


@pytest.fixture(scope="module")
def real():
    return find_mongod() or pytest.skip("needs MongoDB")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        pytest.param(
            "--dbpath /d --port 27117 --unixSocketPrefix /run --logRotate reopen --logappend "
            "--logpath /l --pidfilepath /p --bind_ip 127.0.0.1",
            {"port": 27117, "logRotate": "reopen", "rotates_log": False, "bind_ip_all": False},
            id="UniFi",
        ),
        pytest.param(
            "--port 27217 --dbpath ../d -pidfilepath ../p --logappend --logpath ../l --journal",
            {"dbpath": "../d", "pidfilepath": "../p"},
            id="Omada",
        ),
        pytest.param("--dbpath /d --repair", {"repair": True}, id="Omada-repair"),
        pytest.param(
            "--dbpath /d --syslog --unixSocketPrefix /s --port 27019 --quiet",
            {"syslog": True, "quiet": True},
            id="Wekan-snap",
        ),
        pytest.param(
            "--logpath /dev/null --oplogSize 128 --quiet",
            {"logpath": "/dev/null", "oplogSize": 128},
            id="Wekan-compose",
        ),
        pytest.param("--replSet overleaf", {"replSet": "overleaf", "port": 27017}, id="Overleaf"),
        ("--setParameter honorSystemUmask=true", {"parameters": {}}),
        ("--ipv6 --bind_ip *", {"bind_ip": "0.0.0.0,::"}),
        ("--logpath /l", {"rotates_log": True}),
    ],
)
def test_command_lines_of_applications(mongod, line, expected):
    options = mongod(*line.split())
    assert {name: getattr(options, name) for name in expected} == expected


def test_a_yaml_file_of_an_older_installation(mongod, file, capsys):
    text = """
        net: {unixDomainSocket: {enabled: true, pathPrefix: /run}}
        security: {redactClientLogData: false}
        systemLog:
          destination: syslog
          logRotate: reopen
          timeStampFormat: iso8601-local
          traceAllExceptions: true
          component: {query: {verbosity: 2}, storage: {journal: {verbosity: 1}}, index: }
    """
    options = mongod(file(text.rstrip()))
    assert (options.syslog, options.logRotate) == (True, "reopen")
    levels = Parameters(options.parameters)["logComponentVerbosity"]
    assert (levels["query"]["verbosity"], levels["storage"]["journal"]["verbosity"]) == (2, 1)
    assert capsys.readouterr().err.count("has no effect") == 4


def test_a_file_in_the_old_format(mongod, file):
    text = """# mongodb.conf

        dbpath=/var/lib/mongo db
        port = 5  # comment
        auth=
        noscripting=false
        journal=true
        replSet=a
        keyFile=k
        vv=true
        setParameter=ttlMonitorSleepSecs=5
        setParameter=notablescan=1
    """
    options = mongod(file(text), "--port=6")
    assert (options.command, options.dbpath, options.port) == ("shardsvr", "/var/lib/mongo db", 6)
    assert (options.auth, options.noscripting, options.verbose) == (True, False, 2)
    assert options.parameters == {"ttlMonitorSleepSecs": "5", "notablescan": "1"}


@pytest.mark.long
def test_every_option_without_effect_has_a_notice(mongod, file, capsys):
    values = {"--storageEngine": "inMemory", "--timeStampFormat": "iso8601-local"}
    for option in mongodb_options.WITHOUT_EFFECT:
        value = values.get(option.flag, "1")
        lines = [[option.flag, value][: 1 + option.takes_value]] if option.flag else []
        for line in lines + ([[file(f"{option.setting}: {value}")]] if option.setting else []):
            mongod(*line)
            assert f"has no effect: {option.reason}" in capsys.readouterr().err


def test_every_refused_option_has_a_reason(mongod, file, capsys):
    for option in mongodb_options.REFUSED:
        with pytest.raises(SystemExit, match="2"):
            mongod(option.flag, *["1"] * option.takes_value)
        assert f"'{option.flag}' is not supported: {option.reason}" in capsys.readouterr().err
        if option.setting:
            with pytest.raises(ConfigError, match=re.escape(option.reason)):
                mongod(file(f"{option.setting}: 1"))


def test_the_servers_have_exactly_the_implemented_flags_of_the_table():
    commands = build_parser()._subparsers._group_actions[0].choices
    parsed = {
        f
        for name in ("router", "shardsvr", "configsvr")
        for f in commands[name]._option_string_actions
    }
    implemented = {option.flag for option in mongodb_options.IMPLEMENTED if option.flag}
    assert parsed & set(BY_FLAG) == implemented - {"--version"}


def test_parameters(mongod, capsys):
    options = mongod("--setParameter=tcmallocReleaseRate=5", "--setParameter=notablescan=1")
    assert options.parameters == {"notablescan": "1"}
    assert "'tcmallocReleaseRate' has no effect" in capsys.readouterr().err
    with pytest.raises(SystemExit, match="2"):
        mongod("--setParameter=enforceUserClusterSeparation=false")
    assert "security setting" in capsys.readouterr().err
    for name in (name for name, row in PARAMETERS.items() if row.at_startup):
        notices = mongodb_parameters.remove_unimplemented(kept := {name: "1"})
        assert (kept, bool(notices)) == ({name: "1"}, bool(PARAMETERS[name].idle))


@pytest.mark.external
@pytest.mark.timeout(600)
@pytest.mark.parametrize("program", ["mongod", "mongos"])
def test_the_table_has_every_flag_of_the_real_program(real, program):
    def output(*flags):
        return subprocess.run(
            [real.with_name(program), *flags], capture_output=True, text=True
        ).stdout

    flags = re.findall(r"^  (?:-. \[ )?(--\w+)(?: \])?( arg)?", output("--help"), re.MULTILINE)
    assert len(flags) > 50
    assert {flag: BY_FLAG[flag].takes_value for flag, _ in flags} == {f: bool(v) for f, v in flags}
    # `--outputConfig` shows the setting that a flag stands for.
    for flag, value in flags:
        if (name := BY_FLAG[flag].setting) and flag not in ("--bind_ip_all", "--setParameter"):
            text = output("--outputConfig", flag, *[SAMPLES.get(flag, "1")] * bool(value))
            section = yaml.safe_load(re.sub(r"(?m)^\{.*", "", text))
            assert section, flag
            assert reduce(getitem, name.split("."), section) is not None


@pytest.mark.external
def test_every_parameter_of_the_real_server_is_implemented_reported_or_refused(real):
    with Launcher(real) as launcher, MongoClient("127.0.0.1", launcher.standalone()) as client:
        rows = client.admin.command({"getParameter": {"allParameters": True, "showDetails": True}})
    names = [name for name, row in rows.items() if name != "ok" and row["settableAtStartup"]]
    for name in names:
        idle, refused = (
            reason_for(name, families)
            for families in (mongodb_parameters.WITHOUT_EFFECT, mongodb_parameters.REFUSED)
        )
        assert not (idle and refused), name
        if idle:
            assert not re.search(r"(?i)auth(?!orizationManagerCache)|cipher|x509C|scram", name)
        elif not refused and name not in PARAMETERS:
            with pytest.raises(MongoError, match="PSDB does not implement"):
                Parameters({name: "1"})
    for families in (mongodb_parameters.WITHOUT_EFFECT, mongodb_parameters.REFUSED):
        for pattern in " ".join(families.values()).split():
            assert any(reason_for(name, {"matches": pattern}) for name in names), pattern
    for name in PARAMETERS.keys() & rows.keys():
        assert PARAMETERS[name].at_runtime <= rows[name]["settableAtRuntime"], name
