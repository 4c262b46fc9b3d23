"""`psdb shell` on a terminal: completion, pastes, Ctrl-C and the history."""

from __future__ import annotations

import os
import select
import signal
import subprocess
from contextlib import contextmanager

import pytest
from prompt_toolkit.history import FileHistory
from pymongo import MongoClient

from support.shells import SHELL
from support.waiting import wait_until

pytestmark = pytest.mark.long


class Terminal:
    def __init__(self, descriptor, process):
        self._descriptor, self.process = descriptor, process

    def type(self, keys, until="pasted> "):
        os.write(self._descriptor, keys.encode())
        shown = ""
        while until not in shown.replace("\x1b[?2004h", ""):  # it starts bracketed paste
            assert select.select([self._descriptor], [], [], 60)[0], shown
            shown += os.read(self._descriptor, 4096).decode()
        return shown

    def interrupt(self):
        os.killpg(self.process.pid, signal.SIGINT)
        return self.type("")


@pytest.fixture
def items(server):
    with MongoClient(server.uri) as client:
        client.pasted["line-items"].insert_many({"_id": n} for n in range(3))
        yield client.pasted["line-items"]
        client.drop_database("pasted")


@pytest.fixture
def terminal(server, tmp_path):
    with opened(server, tmp_path, "dumb") as one:
        yield one


@contextmanager
def opened(server, home, kind):
    ours, theirs = os.openpty()
    env = os.environ | {"HOME": str(home), "TERM": kind}
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    command = [*SHELL, f"{server.uri}pasted"]
    with subprocess.Popen(command, env=env, start_new_session=True, **streams) as process:
        try:
            shell = Terminal(ours, process)
            shell.type("", until="pasted>")
            yield shell
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_redirected_output_has_only_prompts_and_results(server, tmp_path):
    ours, theirs = os.openpty()
    env = os.environ | {"HOME": str(tmp_path), "TERM": "xterm"}
    try:
        os.write(ours, b"6 *\n7\nexit\n")
        output = subprocess.check_output([*SHELL, server.uri], stdin=theirs, env=env, timeout=60)
    finally:
        os.close(ours)
        os.close(theirs)
    assert output.decode().splitlines()[1:] == ["test> ... ... 42"]


def test_tab_and_pasted_lines(terminal, items):
    terminal.type("db.li\tcountD\t)\r", until="3\r\npasted> ")
    paste = "db['line-items'].find()\r\t\t.sort({_id: \t-1})\r\t.limit(1)\r"
    assert "[ { _id: 2 } ]" in terminal.type(paste)
    assert "line 2: ReferenceError" in terminal.type("1\rcopy()\rdb['line-items'].drop()\r")
    assert "nothing was run" in terminal.type("db['line-items'].drop()\r)\r")
    assert items.count_documents({}) == 3


def test_ctrl_c_ends_a_write_and_keeps_the_variables(terminal, items):
    def running():
        return items.database.client.admin.command("currentOp", ns=items.full_name)["inprog"]

    terminal.type("const c = db['line-items']\r")
    slow = "c.deleteMany({$where: 'sleep(50000) || true'})"
    terminal.type(f"try {{ {slow} }} catch {{ c.drop() }}\r", until="\n")
    wait_until(running, "the deletion")
    terminal.interrupt()
    wait_until(lambda: not running(), "its end")
    assert "3\r\n" in terminal.type("c.countDocuments()\r")


def test_ctrl_c_ends_an_endless_loop(terminal):
    terminal.type("try { print(6 * 7) } catch {} for (;;);\r", until="42")
    assert "variables are lost" in terminal.interrupt()
    assert "PASTED" in terminal.type("db.getName().toUpperCase()\r")


def test_the_history_omits_passwords(terminal, tmp_path):
    terminal.type("user = {pwd:\r", until="... ")
    terminal.type("'hunter2'}\r")
    terminal.type("db.auth('a', 'hunter2')\r")
    terminal.type("exit\r", until="\n")
    assert terminal.process.wait(60) == 0
    assert list(FileHistory(tmp_path / ".psdb_history").load_history_strings()) == ["exit"]
    assert (tmp_path / ".psdb_history").stat().st_mode & 0o077 == 0


def test_two_shells_share_the_history_and_recall_a_paste_whole(server, tmp_path):
    with opened(server, tmp_path, "xterm") as one, opened(server, tmp_path, "xterm") as two:
        one.type("\x1b[200~40 +\r2\x1b[201~\r", until="42")
        two.type("6 * 9\r", until="54")
    with opened(server, tmp_path, "xterm") as third:
        third.type("\x1b[A\x1b[A\r", until="42")


def test_no_key_of_the_editor_stores_a_password(server, tmp_path):
    with opened(server, tmp_path, "xterm") as shell:
        shell.type("user = {pwd: 'hunter2'}; 6 * 7\x0f", until="42\r\n")  # Ctrl-O runs a line too
    assert "hunter2" not in (tmp_path / ".psdb_history").read_text()


@pytest.mark.parametrize("home", ["", "missing"])
def test_enter_runs_the_line_that_a_search_has_found(server, tmp_path, home):
    with opened(server, tmp_path / home, "xterm") as shell:
        for line, result in [("6 * 7", 42), ("6 * 9", 54)]:
            shell.type(f"{line}\r", until=f"{result}\r\n\x1b[")  # the editor has the terminal again
        shell.type("\x127", until="i-search")
        shell.type("\r", until="42\r\n")


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize(("last", "code"), [("exit\r", 0), ("quit(3)\r", 3), ("", 0)])
def test_input_that_arrives_with_ctrl_d_is_run(terminal, items, tmp_path, is_busy, last, code):
    if is_busy:  # the terminal then interprets Ctrl-D itself
        waiting = f"while (!fs.existsSync('{tmp_path}/go')) sleep(5)"
        terminal.type(f"print(6 * 7 + '!'); {waiting}\r", until="42!")
    terminal.type(f"db['line-items'].drop()\r{last}\x04", until="")
    (tmp_path / "go").touch()
    assert terminal.process.wait(30) == code
    assert items.count_documents({}) == 0
