"""Every tool that reaches one server takes every spelling of its address and its password."""

from __future__ import annotations

import io
import json
import os
import random
import subprocess
import sys

import pytest
from pymongo import MongoClient

from psdb.cli.program import COMMANDS, main, parse
from psdb.client.target_flags import flags_of, target_of
from support.servers import Server

PASSWORD = "007 p@ss: wörd"
ENCODED = "007%20p%40ss%3A%20w%C3%B6rd"
TOOLS = {
    "backup": ["NEW"],
    "compat": ["--area", "none"],
    "dashboard": [],
    "export": ["-c", "c"],
    "import": ["-c", "c"],
    "ping": [],
    "shell": ["--eval", "1"],
    "status": [],
    "undo": [],
}
ADDRESSES = (
    "--uri mongodb://HOST:PORT/",
    "--uri=HOST:PORT",
    "--host HOST:PORT",
    "--host HOST --port PORT",
    "--host HOST:PORT --port PORT",
    "--port PORT",
)
LOGINS = {
    "-u ann --passwordFile FILE": (f"{PASSWORD}\n", f"\ufeff{PASSWORD}\r\n", PASSWORD),
    "--username ann --config FILE": (f"password: '{PASSWORD}'\n", f'password: "{PASSWORD}"\r\n'),
}


def resolved(*words):
    options = parse(list(words))
    return target_of(options, getattr(options, "address", None))


def test_the_tools_are_those_with_an_address():
    def has_uri(name):
        required = {"link": ["d"], "restore": ["--dbpath=d"], "scale": ["--shards=1"]}
        words = TOOLS.get(name) or required.get(name, ["d"] * (name in ("journal", "repair")))
        return hasattr(parse([name, *words]), "uri")

    assert [
        name for name in sorted(COMMANDS) if COMMANDS[name].kind != "server" and has_uri(name)
    ] == [*TOOLS]


def spellings(tool, port, file):
    """Yield flags that name the same server and user, and write their file."""
    for address in ADDRESSES:
        if tool != "dashboard" or "--port" not in address:
            words = address.replace("HOST", "127.0.0.1").replace(" PORT", f" {port}")
            for login, texts in LOGINS.items():
                for text in texts:
                    flags = f"{words.replace(':PORT', f':{port}')} {login}"
                    yield [str(file) if one == "FILE" else one for one in flags.split()], text
    yield ["--config", str(file)], f"uri: mongodb://ann:{ENCODED}@127.0.0.1:{port}/\n"
    yield [f"--config={file}"], f"uri: mongodb://ann@127.0.0.1:{port}/\npassword: '{PASSWORD}'"


@pytest.mark.parametrize("tool", TOOLS)
def test_all_spellings_name_the_same_target(tool, tmp_path):
    for flags, text in spellings(tool, 5, tmp_path / "secret"):
        (tmp_path / "secret").write_bytes(text.encode())
        target = resolved(tool, *TOOLS[tool], *flags)
        assert target.hosts == ("127.0.0.1:5",), flags
        assert target.login == {"username": "ann", "password": PASSWORD}, flags


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    directory = tmp_path_factory.mktemp("secured")
    with Server.up(directory / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ann", pwd=PASSWORD, roles=["root"])
        with MongoClient(server.uri, username="ann", password=PASSWORD) as client:
            client.test.c.insert_many([{"_id": 1}, {"_id": 2}])
        yield server, directory / "data"


@pytest.mark.long
@pytest.mark.parametrize("tool", ["backup", "export", "import", "shell", "status", "undo"])
def test_a_tool_logs_in_with_each_spelling(tool, secured, tmp_path, capfd):
    server, dbpath = secured
    (tmp_path / "rows.json").write_text('{"a": 1}')
    cases = random.Random(tool).sample(list(spellings(tool, server.port, tmp_path / "secret")), 3)
    for number, (flags, text) in enumerate([*cases, (cases[0][0], cases[0][1].replace("7", "8"))]):
        words = {
            "backup": [str(tmp_path / f"backup{number}")],
            "import": [str(tmp_path / "rows.json")],
            "shell": ["--eval", "db.c.countDocuments()"],
            "undo": ["--since=2020-01-01", "--namespace=test.none", f"--dbpath={dbpath}"],
        }.get(tool, TOOLS[tool])
        (tmp_path / "secret").write_bytes(text.encode())
        code, errors = main([tool, *words, *flags]), capfd.readouterr().err
        is_refused = "Authentication failed" in errors
        assert is_refused == (number == len(cases)), errors
        assert code == 0 or is_refused or "no such write" in errors, errors


def unattended(server, *words, **options):
    """Run a tool as ann, without a terminal."""
    command = [sys.executable, "-m", "psdb", *words, f"--uri=ann@127.0.0.1:{server.port}"]
    return subprocess.run(
        command, capture_output=True, encoding="utf-8", start_new_session=True, **options
    )


@pytest.mark.long
@pytest.mark.parametrize(
    "options", [{"input": ""}, {"input": "\n"}, {"preexec_fn": lambda: os.close(0)}]
)
def test_an_unattended_tool_without_a_password_names_the_flags(secured, options):
    done = unattended(secured[0], "status", **options)
    assert done.returncode == 2
    assert done.stderr.endswith("no password for ann; give it with --passwordFile or --config\n")
    assert unattended(secured[0], "ping", **options).returncode == 0  # it does not log in


@pytest.mark.long
@pytest.mark.parametrize(("lines", "newline"), [(1, "\r\n"), (3000, "\n")])
def test_all_input_after_a_piped_password_is_read(secured, lines, newline):
    rows = newline.join([PASSWORD, *map(str, range(lines)), ""])
    words = ["import", "-c", "piped", "--drop", "--type=csv", "--fields=_id"]
    assert unattended(secured[0], *words, input=rows).returncode == 0
    script = newline.join([PASSWORD, "db.piped.countDocuments()", ""])
    assert unattended(secured[0], "shell", "--quiet", input=script).stdout == f"{lines}\n"


@pytest.mark.long
def test_an_import_fails_if_its_only_line_is_taken_for_the_password(secured):
    done = unattended(secured[0], "import", "-c", "c", input='[{"a": 1}, {"a": 2}]\n')
    assert (done.returncode, "Authentication failed" in done.stderr) == (1, True)


@pytest.mark.parametrize(
    ("flags", "text", "message"),
    [
        ("h:1 --uri h:2", "", "either one address"),
        ("--uri h:1 --port 2", "", "either one address"),
        ("h:1 --host h", "", "either one address"),
        ("--host h:1,[::1]:2 --port 2", "", "different ports"),
        ("--host mongodb://h/", "", "give it with --uri"),
        ("--config FILE --host h", "uri: mongodb://h:1/", "either one address"),
        ("mongodb://ann:s3cret@h/ -u bob", "", "differ in username"),
        ("mongodb://ann:s3cret@h/ --passwordFile FILE", "x", "differ in password"),
        ("mongodb://h/?authSource=a --authenticationDatabase b", "", "differ in authSource"),
        ("mongodb://h/?tls=false --tls", "", "differ in tls"),
        ("-u ann -p x --passwordFile FILE", "s3cret", "either --password or --passwordFile"),
        ("--passwordFile FILE", "s3cret", "add --username"),
        ("--config FILE", "password: s3cret", "add --username"),
        ("-u ann --passwordFile FILE", "\n", "must have one line"),
        ("-u ann --passwordFile FILE", "ann\ns3cret\n", "must have one line"),
        ("-u ann --passwordFile FILE.missing", "", "No such file"),
        ("-u ann --config FILE", "pasword: s3cret", "only these keys"),
        ("-u ann --config FILE", "s3cret", "only these keys"),
        ("-u ann --config FILE", "password: [s3cret]", "only these keys"),
        ("-u ann --config FILE", "uri: h\npassword: @s3cret", "line 2: not valid YAML"),
    ],
)
def test_contradictions_and_bad_files_are_refused(flags, text, message, tmp_path, capsys):
    (tmp_path / "f").write_text(text)
    assert main(["status", *flags.replace("FILE", str(tmp_path / "f")).split()]) == 2
    errors = capsys.readouterr().err
    assert message in errors
    assert "s3cret" not in errors


@pytest.mark.parametrize("tool", ["backup", "dashboard", "export", "import", "shell"])
@pytest.mark.parametrize("flag", ["--host=h", "--uri=h", "--tls", "--username=ann"])
def test_a_directory_excludes_an_address_and_a_login(tool, flag, capsys):
    assert main([tool, *TOOLS[tool], "--dbpath=none", flag]) == 2
    assert "--dbpath replaces the address" in capsys.readouterr().err


def test_flags_override_the_file_whose_values_stay_text(tmp_path):
    (tmp_path / "f").write_text("uri: mongodb://ann@a/db\npassword: 0123\nsslPEMKeyPassword: no")
    login = {"username": "ann", "password": "0123", "authSource": "db"}
    tls = {"tls": True, "tlsCertificateKeyFilePassword": "no"}
    assert resolved("status", f"--config={tmp_path / 'f'}").login == login | tls
    target = resolved("status", f"--config={tmp_path / 'f'}", "--uri=bob@b", "-p", "x")
    assert (target.hosts, target.login["password"]) == (("b:27017",), "x")


def test_printed_flags_name_the_same_target_without_its_passwords(monkeypatch):
    monkeypatch.setattr("getpass.getpass", lambda _: "s3cret")
    target = resolved(
        "status", "mongodb://ann:s3cret@a,b:1/db?replicaSet=r&tlsInsecure=false&ssl=true"
    )
    again = resolved("status", *(flags := flags_of(target)))
    assert "s3cret" not in "".join(flags)
    assert (again.hosts, again.set_name) == (target.hosts, "r")
    assert again.login == {"username": "ann", "password": "s3cret", "authSource": "db", "tls": True}


@pytest.mark.parametrize(
    ("words", "source"),
    [
        ("mongodb://ann@h/shop", "shop"),
        ("mongodb://ann@h/shop -u ann", None),
        ("mongodb://h/shop -u ann", None),
        ("mongodb://h/shop?authSource=users -u ann", "users"),
        ("mongodb://ann@h/shop -u ann --authenticationDatabase users", "users"),
    ],
)
def test_the_database_of_a_string_applies_only_to_its_own_user(words, source):
    assert resolved("status", *words.split(), "-p", "x").login.get("authSource") == source


def test_a_dry_run_takes_no_document_for_a_password():
    command = [
        sys.executable,
        "-m",
        "psdb",
        "import",
        "--uri=mongodb://ann@127.0.0.1/",
        "--dry-run",
    ]
    done = subprocess.run(
        command, input='{"a": 1}\n', capture_output=True, text=True, start_new_session=True
    )
    assert (done.returncode, done.stdout) == (0, '{"a":1}\n')


def test_a_user_of_a_certificate_needs_no_password(monkeypatch):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    target = resolved("status", "mongodb://CN%3Dann@a/db?authMechanism=MONGODB-X509")
    with target.client(connect=False):
        assert target.login == {"username": "CN=ann", "authMechanism": "MONGODB-X509"}


@pytest.mark.long
def test_the_check_of_a_set_compares_its_name(tmp_path, capsys):
    with Server(["shardsvr", "--replSet=rs0", f"--dbpath={tmp_path}"], tmp_path) as server:
        with MongoClient(server.uri, directConnection=True) as client:
            client.admin.command("replSetInitiate")
        with MongoClient(server.uri) as client:
            client.test.c.insert_one({})
        for name, code in (("rs0", 0), ("other", 1)):
            host = f"--host={name}/127.0.0.1:{server.port}"
            assert main(["status", "--check", "--json", host]) == code
            assert json.loads(capsys.readouterr().out)["writable"] == (not code)
