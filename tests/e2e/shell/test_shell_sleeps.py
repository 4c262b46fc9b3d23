"""Functions that sleep at the same time continue in mongosh's order, or the script is refused."""

from __future__ import annotations

import json
import subprocess
from contextlib import closing

import pytest

from e2e.shell.sleeping_scripts import Script
from psdb.shell.engine import Engine
from psdb.shell.host import Host
from psdb.shell.script import ScriptError, translate
from support.mongosh import MONGOSH
from support.shells import SHELL, Shell, shell

PRELUDE = """
function outer(ms) { return inner(ms) + 1 }
function inner(ms) { sleep(ms); return ms }
"""


class VirtualShell:
    """A shell whose clock advances only while it waits. `note` records a value."""

    def __init__(self, session):
        self._host, self.engine = Host(session), Engine(self._answer)
        # Only the shell's own calls reach the host, so the clock poses as a date.
        self.run("Date.now = () => Date.parse('clock 0')")
        self.run("note = value => print(JSON.stringify(value))")

    def _answer(self, name, parameters):
        if name == "sleep":
            self.now += max(0, parameters["milliseconds"])
            assert self.now < 100_000, "the script hangs"
        elif name == "write":
            self.notes.append(json.loads(parameters["text"]))
        elif parameters.get("text") == "clock 0":
            return {"value": float(self.now)}
        else:
            return self._host.answer(name, parameters)
        return {"value": None}

    def run(self, text, *, is_piped=False):
        self.now, self.notes = 0, []
        self.engine.run(translate("stdin", text), "none", shows_each=is_piped)
        return self.notes


def _logs(output):
    return [json.loads(line) for line in output.splitlines() if line.startswith("[")]


@pytest.fixture
def ours(server):
    with closing(Shell(server.uri)) as opened:
        yield opened


@pytest.fixture
def virtual(ours):
    opened = VirtualShell(ours.session)
    with closing(opened.engine):
        yield opened


@pytest.mark.parametrize("scripts", [20, pytest.param(1000, marks=pytest.mark.long)])
@pytest.mark.timeout(900)
def test_overlapping_work_keeps_its_order_or_is_refused(virtual, scripts):
    refused = 0
    for seed in range(scripts):
        script = Script(seed, overlaps=True)
        try:
            assert virtual.run(script.text, is_piped=seed % 2) == script.order, script.text
        except ScriptError as error:
            assert "async, and await its call" in str(error), script.text  # noqa: PT017
            assert virtual.notes == script.order[: len(virtual.notes)], script.text
            refused += 1
    print(f"{refused} of {scripts} were refused")
    assert refused < scripts * 0.8


@pytest.mark.parametrize("scripts", [20, pytest.param(500, marks=pytest.mark.long)])
@pytest.mark.timeout(900)
def test_a_script_without_overlapping_work_is_never_refused(virtual, scripts):
    for seed in range(scripts):
        script = Script(seed, overlaps=False)
        try:
            assert virtual.run(script.text, is_piped=seed % 2) == script.order, script.text
        except ScriptError as error:
            pytest.fail(f"{error}\n{script.text}")


@pytest.mark.external
@pytest.mark.long
@pytest.mark.skipif(not MONGOSH.exists(), reason="needs mongosh; run make tools")
def test_the_generated_orders_are_those_of_mongosh(tmp_path):
    scripts = [Script(seed, overlaps=seed % 3 > 0, unit=200) for seed in range(60)]
    lines = ["const logs = []"]
    for script in scripts:  # each starts in a timer, so that all run at once
        body = f"const note = name => log.push(name)\n{script.text}"
        lines.append(f"{{ const log = []; logs.push(log); setTimeout(() => {{ {body}\n}}) }}")
    lines.append(f"sleep({max(one.end for one in scripts) + 2000}); print(JSON.stringify(logs))")
    (tmp_path / "sleeps.js").write_text("\n".join(lines))
    command = [MONGOSH, "--nodb", "--norc", "--quiet", "--file", tmp_path / "sleeps.js"]
    result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=300)
    assert _logs(result.stdout) == [[script.order for script in scripts]]


COPY, DROP = "note('copy')", "note('drop')"
SLOW_COPY = f"async function slowCopy() {{ sleep(1000); {COPY} }}\n"


@pytest.mark.parametrize("is_piped", [False, True])
@pytest.mark.parametrize(
    "text",
    [
        f"async function later() {{ sleep(2000); {DROP} }}; later(); {COPY}",
        f"setTimeout(async () => {{ sleep(2500); {DROP} }}, 100); sleep(600); {COPY}",
        f"void slowCopy(); void setTimeout(() => [2500].forEach(ms => {{ sleep(ms); {DROP} }}))",
        f"void setTimeout(() => {DROP}, 3000)\n{COPY}",
        f"let end; (async () => {{ while (!end) sleep(20); {DROP} }})(); sleep(90); end = !{COPY}",
    ],
)
def test_a_drop_does_not_overtake_a_copy(virtual, text, is_piped):
    assert virtual.run(SLOW_COPY + text, is_piped=is_piped) == ["copy", "drop"]


@pytest.mark.parametrize("is_piped", [False, True])
@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("setTimeout(function late() { sleep(2500); DROP }); sleep(600); COPY", "late"),
        ("async function later() { inner(2000); DROP }; later(); COPY", "inner"),
        ("async function later() { inner(2000); DROP }; later().then(COPY)", "inner"),
        ("const f = async () => { inner(9); DROP }; try { f() } finally { COPY }", "inner"),
        ("const f = async () => { inner(9); DROP }; for (const g of [f, () => COPY]) g()", "inner"),
        ("[async () => { inner(9); DROP }, () => COPY].forEach(f => f())", "inner"),
        (
            "(async () => { await 0; (async () => { inner(9); DROP })() })().then(() => COPY)",
            "inner",
        ),
        (
            (
                "const f = async () => { inner(9); DROP }\n"
                "function walk(depth) { if (depth) { [0].forEach(walk); COPY } else f() }; walk(1)"
            ),
            "inner",
        ),
        (
            (
                "const f = async () => { inner(9); DROP }, g = async () => sleep(1)\n"
                "void (async () => { const first = g(), second = f(); await first; COPY })()"
            ),
            "inner",
        ),
        (
            (
                "const f = async () => { inner(9); DROP }, get = async () => f;\n"
                "(async () => { (await get())(); COPY })()"
            ),
            "inner",
        ),
        *(
            (f"const f = async () => {{ inner(9); DROP }}, g = () => {{ COPY }}; {rest}", "inner")
            for rest in (
                "f().then(() => {}, g())",
                "f().then(g``)",
                "f().then(new function () { g() })",
                "var p = f(); p.then(g())",
                "var job; setTimeout(() => job && g(), 5); job = f()",
                "new Promise((go, fail) => { setTimeout(fail, 5); go(f()) })",
                "(go => { new Promise(go => go()); go(f()) })(g)",
            )
        ),
        ("new Promise(go => { go(); sleep(9); DROP }).then(() => COPY)", "the function that"),
    ],
)
def test_a_refusal_names_the_function_before_it_waits(virtual, text, name, is_piped):
    with pytest.raises(ScriptError, match=f"make {name}.* async, and await"):
        virtual.run(PRELUDE + text.replace("COPY", COPY).replace("DROP", DROP), is_piped=is_piped)
    assert (virtual.now, virtual.notes) == (0, [])


@pytest.mark.parametrize(
    "start", ["slowCopy()", "if (true) { slowCopy() }", "for (_ of [1]) slowCopy()"]
)
def test_the_result_of_a_line_or_a_loaded_file_is_awaited(virtual, tmp_path, start):
    assert virtual.run(f"{SLOW_COPY}{start}\n{DROP}", is_piped=True) == ["copy", "drop"]
    (tmp_path / "copy.js").write_text(f"{SLOW_COPY}{start}\nvar isStarted = true")
    assert virtual.run(f"load({json.dumps(str(tmp_path / 'copy.js'))}); {DROP}") == ["copy", "drop"]


def test_a_pipe_shows_the_result_of_a_stored_promise(ours, capsys):
    ours.run(f"{PRELUDE}const f = async () => inner(1)\nlet p = f()\np.then(n => [n])\nprint(2)")
    assert capsys.readouterr().out.replace(" ", "").split() == ["[1]", "2"]


def test_a_sleep_does_not_delay_a_line_that_waits(virtual):
    text = f"void setTimeout(() => {{ sleep(2500); {DROP} }}, 5)\n{SLOW_COPY}slowCopy()\nnote(1)"
    with pytest.raises(ScriptError, match="async, and await"):
        virtual.run(text, is_piped=True)
    assert (virtual.now, virtual.notes) == (5, [])


def test_callbacks_of_the_shells_methods_may_sleep(virtual):
    virtual.run(f"{PRELUDE}async function work(d) {{ inner(5); sleep(5); note(d._id) }}")
    each = "db.c.find().forEach(work); db.c.find().forEach(d => work(d)); note(2)"
    assert virtual.run(each) == [1, 1, 2]
    assert virtual.run(f"(async () => {{ {each} }})()\nnote(3)", is_piped=True) == [1, 1, 2, 3]
    with pytest.raises(ScriptError, match="would delay other work"):
        virtual.run("setTimeout(() => db.c.find().forEach(async () => sleep(9))); sleep(5)")


@pytest.mark.long
def test_timers_run_while_a_pipe_is_open_and_delay_no_statement(server):
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with subprocess.Popen([*SHELL, server.uri], **streams) as process:
        for text, answer in (
            ("void (late = setTimeout(print, 1e6, 0)); void setTimeout(print, 100, 1)", "1"),
            ("clearTimeout(late); print(2)", "2"),
        ):
            process.stdin.write(f"{text}\n")
            assert process.stdout.readline() == f"{answer}\n"
    late = ("--eval", "late = setTimeout(print, 1e6)", "--eval", "clearTimeout(late); 3")
    assert shell(server.uri, *late).stdout == "3\n"


@pytest.mark.long
@pytest.mark.parametrize("delay", [0, 100])
@pytest.mark.parametrize(("line", "code", "rest"), [("", 0, "2\n"), ("print(3)\n", 1, "")])
def test_a_timer_on_an_open_pipe_may_sleep_until_a_line_arrives(server, delay, line, code, rest):
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([*SHELL, server.uri], text=True, bufsize=1, **streams) as process:
        late = "function late() { sleep(1); print(1); sleep(2000); print(2) }"
        process.stdin.write(f"void setTimeout({late}, {delay})\n")
        assert process.stdout.readline() == "1\n"
        output, errors = process.communicate(line)
    assert (process.returncode, output, "make late async" in errors) == (code, rest, bool(code))


def test_an_optional_final_call_keeps_its_meaning(virtual):
    calls = (
        "no?.f(note(0)), a?.f(), a.f?.(), a.g?.(), a?.g?.(), a?.g(), a?.g.f(), a?.['f'](), no?.()"
    )
    each = "".join(
        f"try {{ note([await {one}]) }} catch {{ note(0) }};" for one in calls.split(",")
    )
    text = f"var no, a = {{n: 1, f() {{ return this.n }}}}; (async () => {{ {each} sleep(1) }})()"
    assert virtual.run(text) == [[None], [1], [1], [None], [None], 0, 0, [1], [None]]


def test_a_function_that_sleeps_is_otherwise_unchanged(ours, capsys):
    source = "function (a, {b}, ...c) { var a = a + this.n; !sleep(1); return [a, b, c.length] }"
    ours.run(f"const f = {source}, g = a => b => inner(a + b); {PRELUDE}", as_file=True)
    ours.run("""function counts() { sleep(1); return arguments.length }
    print(JSON.stringify([f.call({n: 1}, 2, {b: 4}, 0), f.length, String(f), f.constructor.name,
      g(1)(2), String(g), [1, 2].map(n => outer(n)), counts(1, 2)]))""")
    assert _logs(capsys.readouterr().out) == [
        [[3, 4, 1], 2, source, "Function", 3, "a => b => inner(a + b)", [2, 3], 2]
    ]


@pytest.mark.parametrize(
    ("function", "argument"),
    [
        ("function ({a}) { var a = a || 5; sleep(1); return a }", "{a: 3}"),
        ("function ({b: [, a = 4], c = null}) { var a; sleep(1); return a }", "{b: [0, 3]}"),
        ("function ({['k']: k, ...a} = {}) { var a; sleep(1); return a.n }", "{n: 3}"),
        ("function ({a = outer(2)} = {}) { sleep(1); return +`${a}` }", ""),
        ("function () { sleep(1); return (1 ? arguments : 0)[0] }", "3"),
        ("function () { sleep(1); return [arguments][0][0] }", "3"),
        ("function () { sleep(1); return +`${arguments[0]}` }", "3"),
    ],
)
def test_a_function_that_sleeps_receives_its_arguments(ours, capsys, function, argument):
    call = f"print(JSON.stringify([f({argument})]))"
    ours.run(f"{PRELUDE}const f = {function}; {call}; setTimeout(() => {call})", as_file=True)
    assert _logs(capsys.readouterr().out) == [[3], [3]]
