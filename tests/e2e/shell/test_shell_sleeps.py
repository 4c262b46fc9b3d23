"""Functions that sleep at the same time continue in mongosh's order, or the script is refused."""

from __future__ import annotations

import json
import subprocess
from contextlib import closing
from itertools import product

import pytest

from psdb.shell.script import ScriptError
from support.mongosh import MONGOSH
from support.shells import Shell

PRELUDE = """
function outer(ms) { return inner(ms) + 1 }
function inner(ms) { sleep(ms); return ms }
const brief = ms => sleep(ms)
const clock = {unit: 1, pause(ms) { sleep(ms * this.unit) }}
function polite(ms) { /* yield to others */ sleep(ms); return {yield: "no arguments"}.yield }
function fails(ms) { sleep(ms); throw Error("late") }
"""
STARTS = (
    "Promise.resolve().then(() => { WORK })",
    "Promise.reject().catch(function () { WORK })",
    "Promise.resolve().finally(() => { WORK })",
    "setTimeout(() => { WORK })",
    "setTimeout(async () => { WORK })",
    "queueMicrotask(() => { WORK })",
    "function named() { WORK } setTimeout(named)",
    "(async () => { await 0; WORK })()",
)
SLEEPS = (
    "sleep(ms)",
    "brief(ms)",
    "polite(ms)",
    "clock.pause(ms)",
    "if (outer(ms) !== ms + 1) return",
    "try { fails(ms); return } catch {}",
)
ORDERS = {(20, 20, 20): [0, 1, 2], (90, 10, 50): [1, 2, 0]}
"""The durations of three sleeps, and the order in which they end."""
CASES = list(product(STARTS, SLEEPS, ORDERS))


def _script(cases):
    """Return a script that prints, for each case, the order of the steps around its sleeps."""
    lines = [PRELUDE, "let done = Promise.resolve()"]
    for start, sleep, durations in cases:
        end = "if (log.length == 6) { print(JSON.stringify(log)); finish() }"
        work = f"log.push('before'); {sleep}; log.push(n); {end}"
        each = f"{list(durations)}.forEach((ms, n) => {{ {start.replace('WORK', work)} }})"
        lines.append(f"done = done.then(() => new Promise(finish => {{ const log = []; {each} }}))")
    # mongosh exits at the end of a file, without waiting for its promises.
    lines.append("let isDone; done.then(() => { isDone = true }); while (!isDone) sleep(10)")
    return "\n".join(lines)


def _expected(cases):
    return [["before"] * 3 + ORDERS[durations] for _, _, durations in cases]


def _logs(output):
    return [json.loads(line) for line in output.splitlines() if line.startswith("[")]


@pytest.fixture
def ours(server):
    with closing(Shell(server.uri)) as opened:
        yield opened


@pytest.mark.parametrize("every", [7, pytest.param(1, marks=pytest.mark.long)])
def test_sleepers_continue_when_their_time_has_come(ours, capsys, every):
    ours.run(_script(CASES[::every]), as_file=True)
    assert _logs(capsys.readouterr().out) == _expected(CASES[::every])


@pytest.mark.external
@pytest.mark.skipif(not MONGOSH.exists(), reason="needs mongosh; run make tools")
def test_the_orders_are_those_of_mongosh(tmp_path):
    (tmp_path / "sleeps.js").write_text(_script(CASES))
    command = [MONGOSH, "--nodb", "--norc", "--quiet", "--file", tmp_path / "sleeps.js"]
    result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=120)
    assert _logs(result.stdout) == _expected(CASES)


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


@pytest.mark.parametrize("start", STARTS)
def test_a_function_that_sleeps_can_return_a_promise(ours, capsys, start):
    work = """Promise.allSettled([later(1).then(n => n + 1), later(0)])
      .then(all => print(JSON.stringify(all.map(one => one.value ?? one.reason))))"""
    source = f"""async function check(n) {{ if (!n) throw "zero"; return n }}
    function later(n) {{ sleep(1); return check(n) }}
    {start.replace("WORK", work)}"""
    ours.run(source, as_file=True)
    assert _logs(capsys.readouterr().out) == [[2, "zero"]]


@pytest.mark.parametrize(
    "again", ["sleep(40); setTimeout(poll)", "setTimeout(poll, 30); sleep(40)"]
)
def test_the_top_level_continues_beside_callbacks_that_poll(ours, capsys, again):
    source = f"""let polls = 0, isDone = false
    function poll() {{ if (!isDone && ++polls < 200) {{ {again} }} }}
    setTimeout(poll); setTimeout(poll, 20)
    sleep(50); isDone = true; print(JSON.stringify([polls < 200]))"""
    ours.run(source, as_file=True)
    assert _logs(capsys.readouterr().out) == [[True]]


@pytest.mark.parametrize(
    ("sleep", "timer", "order"),
    [(50, 1000, ["sleeper", "top", "timer"]), (1000, 500, ["top", "timer", "sleeper"])],
)
def test_the_top_level_waits_for_a_sleeper_but_not_for_a_later_timer(
    ours, capsys, sleep, timer, order
):
    source = f"""const note = name => print(JSON.stringify([name]))
    Promise.resolve().then(() => {{ sleep({sleep}); note("sleeper") }})
    setTimeout(note, {timer}, "timer"); sleep(1); note("top")"""
    ours.run(source, as_file=True)
    assert _logs(capsys.readouterr().out) == [[name] for name in order]


@pytest.mark.parametrize("sleep", ["sleep(900)", "[900].forEach(sleep)"])
@pytest.mark.parametrize(("of_job", "of_top_level"), [(400, 700), (700, 400)])
def test_timers_follow_the_top_level_in_their_order(ours, capsys, sleep, of_job, of_top_level):
    source = f"""const note = name => print(JSON.stringify([name]))
    Promise.resolve().then(() => {{ setTimeout(note, {of_job}, {of_job}); {sleep} }})
    setTimeout(note, {of_top_level}, {of_top_level}); sleep(1); note("top")"""
    ours.run(source, as_file=True)
    assert _logs(capsys.readouterr().out) == [["top"], [400], [700]]


def test_a_blocked_sleeper_is_not_overtaken(ours, capsys):
    start = "Promise.resolve().then(() => { [MS].forEach(sleep); print('[MS]') })"
    ours.run(f"{start.replace('MS', '200')}\n{start.replace('MS', '1')}", as_file=True)
    assert _logs(capsys.readouterr().out) == [[1], [200]]
    with pytest.raises(ScriptError, match="overlapping calls of sleep"):
        ours.run(f"for (const n of [1, 2, 3]) {start.replace('MS', '20')}")
    assert not _logs(capsys.readouterr().out)
