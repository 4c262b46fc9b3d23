"""Seeded scripts with timers, promises and sleeps, and the order in which mongosh runs them.

A script is a tree of steps. A task is a list of steps, in which every wait suspends the task, so
the time of each note follows from the durations alone. A script is kept only if no two tasks act
at the same time, other than a task and the one that starts it or waits for it.
"""

from __future__ import annotations

import random
import re
from itertools import count

PLACEHOLDERS = {letter: re.compile(rf"\b{letter}\b") for letter in "FP"}
PRELUDE = """function pause(ms) { sleep(ms) }
const clock = {unit: 1, pause(ms) { pause(ms * this.unit) }};
"""
SLEEPS = ("sleep(MS)", "sleep(MS)", "pause(MS)", "clock.pause(MS)", "[MS].forEach(ms => sleep(ms))")
ASYNC_SLEEPS = (
    "sleep(MS)",
    "sleep(MS)",
    "await sleep(MS)",
    "await new Promise(go => setTimeout(go, MS))",
    "await new Promise(go => { pause(MS); go() })",
)
# In the following, F is an async function, and P a plain one.
STARTS = (
    "F()",
    "void F()",
    "[1].forEach(F)",
    "F().catch(print)",
    "if (true) { F() }",
    "(() => F())()",
    "(function () { F() })()",
    "(() => (() => F)())()()",
    "(function within() { F(); return 0 })()",
    "{ const running = F(); running.catch(print) }",
    "Promise.all([F(), 0])",
    "{ let running; running = F() }",
    "new Promise(go => go(F()))",
    "new Promise(go => { P(); go() })",
    "setTimeout(F, MS)",
    "setTimeout(P, MS)",
    "setTimeout(() => { F() }, MS)",
    "new Promise(go => setTimeout(go, MS)).then(F)",
    "new Promise(go => setTimeout(go, MS)).then(() => P())",
    "new Promise(go => setTimeout(go, MS)).finally(P)",
)
CALLS = ("P()", "[1].forEach(P)")
AWAITS = (
    "await F()",
    "await F().catch(print)",
    "await F.call(null)",
    "await ({run: F}).run()",
    "await [F][0]()",
    "await (() => F())()",
    "await (function () { if (true) return F(); print(0) })()",
    "await (async work => work())(F)",
    "await (true ? F() : 0)",
    "await new Promise(go => setTimeout(go, MS)).then(() => F())",
    "await new Promise(go => F().then(go))",
    "await new Promise(go => go(F()))",
    "await new Promise(function (go) { setTimeout(() => { go(F()) }, MS) })",
    "await F().then(function done() {}, print.bind(null))",
    "await eval('(async () => { await F() })')()",
    "{ const running = F(); await running }",
    "{ let running; running = F(); await running }",
    "await (() => { const running = F(); return running })()",
    "await Promise.all([F()])",
    "await Promise.allSettled([\nF(),\n])",
    "await Promise.resolve(F())",
    "await ({run: F})?.run()",
    "await ({run: F}).run?.()",
    "if (await F?.());",
    "await ({jobs: {run: F}})?.jobs.run()",
    "typeof (await F())",
    "await Reflect.apply(F, null, [])",
    "await F.bind(null)(clock.unit, 'é',)",
    "await (() => F)()()",
    "{ const running = F(); String('done', await running) }",
    "{ const running = F(); await running.catch(print) }",
    "{ const running = F(); try { await running } finally {} }",
    "await new (class extends (Object) { m() { return F() } })().m()",
    "await ((work = () => F()) => work())()",
    (
        "{ class A { m() { return F() } }; "
        "await new (class extends A { m() { return super.m() } })().m() }"
    ),
    "try { await F() } finally { clock.unit = 1 }",
    "for await (const _ of (async function* () { yield await F() })());",
)
ENDINGS = (
    "P()",
    "F()",
    "void F();",
    "F().then(() => {}).catch(print).finally(() => {})",
    "(async () => { await F() })()",
    "(async () => { await 0; F() })().catch(print)",
    "(async () => { return F() })()",
    "if (true) { F() } else { print(0) }",
    "if (false) print(0)\nelse F()",
    "try { F() } catch (error) { print(error) }",
    "switch (1) { case 1: F(); break; default: print(0) }",
    "true && F()",
    "(async function () { await F() }())",
    "!async function main() { await F() }()",
    "Promise.all([F()]).then(() => {})",
    "const result = F()",
    "var result = F(); result.then(() => {})",
    "const result = F() // started\nresult\n  .catch(print)",
    "(() => { const running = F(); running.then(() => {}) })()",
    "function last() { return F() }\nlast()",
    "function last() {\n  F()\n}\nlast()",
    "const last = () => { F() }\nlast()",
    "class Unused {}\n(F)()",
    "F()\nfunction hoisted() {}",
    "new (class { async run() { await this.#own() } #own() { return F() } })().run()",
    "setTimeout(F)",
    "setTimeout(() => F())",
    "Promise.resolve().then(() => { F() })",
    "queueMicrotask(F)",
)
"""The ways to run the only task of a script."""


class Script:
    """`order` has the notes as mongosh prints them, and `end` the time of the last.

    Every duration is a multiple of `unit` milliseconds.
    """

    def __init__(self, seed, *, overlaps, unit=1):
        self._rng, self._overlaps, self._unit = random.Random(seed), overlaps, unit
        while not self._generate():
            pass

    def _generate(self):
        self._names, self._functions, self._notes, self._wakes = count(), [], [], []
        if self._overlaps:
            # The steps share a line, because a pipe awaits the result of each line.
            last, _ = self._steps(0, depth=0, is_async=False)
        else:
            last, _ = self._filled(self._rng.choice(ENDINGS), 0, depth=0)
        self.text = "\n".join([PRELUDE, *self._functions, last])
        self.order = [name for _, name in sorted(self._notes)]
        self.end = max(time for time, _ in self._notes) * self._unit
        return len(set(self._wakes)) == len(self._wakes)

    def _steps(self, time, depth, *, is_async):
        """Return the text of a task's steps, and the time at which they end."""
        rng, parts = self._rng, []
        for _ in range(rng.randint(1, 3)):
            forms = [ASYNC_SLEEPS, SLEEPS] if is_async else [SLEEPS]
            if depth < 2:
                forms += [AWAITS if is_async else CALLS] + [STARTS] * (3 * self._overlaps)
            chosen = rng.choice(forms)
            text, end = self._filled(rng.choice(chosen), time, depth + 1)
            time = time if chosen is STARTS else end
            parts += [text, self._note(time)]
        return "; ".join(parts), time

    def _filled(self, form, time, depth):
        if "MS" in form:
            duration = self._rng.randint(1, 12)
            form, time = form.replace("MS", str(duration * self._unit)), time + duration
            self._wakes.append(time)
        for letter, keyword in (("F", "async function"), ("P", "function")):
            if PLACEHOLDERS[letter].search(form):
                name = f"task{next(self._names)}"
                first = self._note(time)
                body, time = self._steps(time, depth, is_async=letter == "F")
                self._functions.append(f"{keyword} {name}() {{ {first}; {body} }}")
                form = PLACEHOLDERS[letter].sub(name, form)
        return form, time

    def _note(self, time):
        name = next(self._names)
        self._notes.append((time, name))
        return f"note({name})"
