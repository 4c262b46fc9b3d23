"""`psdb shell` answers a program that keeps its pipe open."""

from __future__ import annotations

from subprocess import PIPE, Popen

import pytest

from psdb.shell import pipe
from support.shells import SHELL


@pytest.mark.sweep
@pytest.mark.parametrize(("last", "message"), [
    ("print(1)\n)\n", "nothing was run from line 4 on"), ("\nnull.x\nprint(1)\n", "TypeError"),
])  # fmt: skip
def test_an_open_pipe_is_answered_until_an_error(server, last, message):
    streams = {"stdin": PIPE, "stdout": PIPE, "stderr": PIPE, "text": True, "bufsize": 1}
    with Popen([*SHELL, server.uri], **streams) as process:
        for text, answer in (("let n = 6\nn * 7\n", "42\n"), ("n\n", "6\n")):
            process.stdin.write(text)
            assert process.stdout.readline() == answer
        process.stdin.write(last)
        assert (process.wait(60), process.stdout.read()) == (1, "")
        error = process.stderr.read()
    assert error.startswith("stdin, line 5: ")
    assert message in error


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_pause_at_any_byte_leaves_the_statements_whole(monkeypatch, encoding):
    def code(*pieces):
        reads = iter([*((piece, True) for piece in pieces), (b"", False)])
        monkeypatch.setattr(pipe, "_read_until_pause", reads.__next__)
        return "".join(program.code for program in pipe.read_programs(lambda: None)).replace(
            "\n", ""
        )

    text = "delete_doc 12\r\ninsert {\na: 'é'}\n/*\nclear\n*/\nif (a)\nb()\nc.sort()\nf(`\n`)\n"
    data = text.encode(encoding)
    assert {code(data[:at], data[at:]) for at in range(2, len(data))} == {code(data)}
