"""Suspension points: the edits that let a function be set aside while it sleeps.

mongosh runs other callbacks while one sleeps, and resumes each when its time has come. Running them
on top of the sleeper's stack cannot give that order, because the last to begin ends first. The body
of a plain function that may sleep therefore becomes a generator, which yields each call that may
sleep to `api/promises.js`. An async function awaits such a call instead:

    function f(a) {… sleep(a) …}    function f(a) {return __shell.resumable(function* (a) {
                                      … (yield __shell.callOf(sleep)(a)) …}.call(this, a))}
    async () => f(5)                async () => (__shell.defers(f)(5) ? (await SLEPT)[0] : SLEPT)

A function may sleep if it calls `sleep`, or the name of another such function. A name is only a
hint, because the callee is examined when it is called. A call that is missed here blocks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from psdb.shell.tokens import DATA, END, NAME, Token, arrow_end, chain_end, token_trees

_SLEEPERS: Final = {"sleep"}
"""The names of the functions that may sleep. Like the functions, they outlive their program."""
_CALLED: Final = re.compile(r"(?<![\w$#])([\w$#]+)\s*\(")
_OWN_FRAME: Final = re.compile(r"""(?:arguments|super|yield)\b|new\s*\.|["']use strict["']""")
"""What would change its meaning if the body of a function became a generator."""
_STATEMENTS: Final = ("await", "catch", "for", "if", "switch", "while", "with")
_OPENINGS: Final = {"await": "__shell.defers", "yield": "yield __shell.callOf"}
_CLOSINGS: Final = {"await": " ? (await __shell.slept())[0] : __shell.slept())", "yield": ")"}


class Insertion(NamedTuple):
    """Among the edits at one position, those of a lower `rank` come first. Others have rank 0."""

    position: int
    text: str
    rank: int


class _Function(NamedTuple):
    """`start` and `end` enclose the body, without its braces."""

    name: str
    modifiers: list[str]
    parameters: list[Token]
    body: list[Token]
    start: int
    end: int
    has_braces: bool


def note_sleepers(statements: Sequence[str]) -> None:
    """Learn which functions may sleep, also through one that a later statement declares."""
    count = 0
    while count < len(_SLEEPERS):
        count = len(_SLEEPERS)
        for code in statements:
            insertions(code)


def insertions(code: str) -> list[Insertion]:
    """Return the edits of a valid statement, and note the names of its functions that may sleep."""
    if not any(name in code for name in _SLEEPERS) or not _may_sleep(code):
        return []
    return list(_in_tokens(code, token_trees(code, opaque=_data_at), keyword=""))


def _data_at(code: str, start: int) -> re.Match[str] | None:
    data = DATA.match(code, start)
    return None if data and (_may_sleep(data[0]) or _OWN_FRAME.search(data[0])) else data


def _may_sleep(code: str) -> bool:
    return not _SLEEPERS.isdisjoint(_CALLED.findall(code))


def _in_tokens(code: str, siblings: list[Token], keyword: str) -> Iterator[Insertion]:
    """Yield the edits of tokens in which `keyword` suspends the function, if any does."""
    tokens, end = [*siblings, *[END] * 5], 0
    for at, token in enumerate(siblings):
        if token.start < end:
            continue
        if function := _function_at(tokens, at):
            yield from _in_function(code, function)
            end = function.end
        elif token.text == "typeof":  # `instrumentation.py` moves its operand into a function
            end = tokens[chain_end(tokens, at + 1)].end
        else:
            yield from _in_tokens(code, token.children, keyword)
            if keyword and token.text in _SLEEPERS and tokens[at + 1].text == "(":
                yield from _call(tokens, at, keyword)


def _call(tokens: list[Token], at: int, keyword: str) -> Iterator[Insertion]:
    """Yield the edits of `name(…)` or `a.b.name(…)`, whose owner can be evaluated twice."""
    first = at
    while tokens[first - 1].text == "." and NAME.match(tokens[first - 2].text):
        first -= 2
    is_declaration = _function_at(tokens, at + 1) is not None
    if is_declaration or tokens[first - 1].text in (".", "?.", "new"):
        return
    owner = "".join(token.text for token in tokens[first : at - 1]) if first < at else "undefined"
    # A bare parenthesis would continue the previous line.
    yield Insertion(tokens[first].start, f"__shell.identity({_OPENINGS[keyword]}(", 1)
    yield Insertion(tokens[at].end, f", {owner})", -1)
    yield Insertion(tokens[at + 1].end, _CLOSINGS[keyword], -1)


def _in_function(code: str, function: _Function) -> Iterator[Insertion]:
    if not _may_sleep(code[function.start : function.end]):
        return
    if "async" in function.modifiers:
        yield from _in_tokens(code, function.body, "await")
        return
    # A call in a default value would run between `callOf` and `resumable`.
    has_call = any("(" in code[token.start : token.end] for token in function.parameters)
    if "*" in function.modifiers or has_call or _needs_own_frame(code, function.body):
        yield from _in_tokens(code, function.body, "")
        return
    if function.name:
        _SLEEPERS.add(function.name)
    # The generator has the parameters too, because `var` may declare one again.
    names = ", ".join(_bound_names(code, function.parameters))
    opening = f"return __shell.resumable(function* ({names}) {{"
    closing = f"}}.call(this, {names}))/*resumable*/"
    if not function.has_braces:
        opening, closing = f"{{{opening}return ", f"{closing}}}"
    yield Insertion(function.start, opening, -1)
    yield from _in_tokens(code, function.body, "yield")
    yield Insertion(function.end, closing, 1)


def _needs_own_frame(code: str, siblings: list[Token]) -> bool:
    tokens = [*siblings, END]
    for at, token in enumerate(siblings):
        before, after = tokens[at - 1].text, tokens[at + 1].text
        is_property = before in (".", "?.") or (before in ("", ",") and after == ":")
        if not is_property and _OWN_FRAME.match(code, token.start):
            return True
    return any(_needs_own_frame(code, token.children) for token in siblings)


def _bound_names(code: str, pattern: list[Token]) -> Iterator[str]:
    """Yield the variables that a list of parameters or a destructuring pattern declares."""
    is_default = False
    for token, following in pairwise([*pattern, END]):
        is_default = token.text == "=" or (is_default and token.text != ",")
        if is_default or following.text == ":":
            continue
        if token.text in ("[", "{"):  # it resembles data, and so may have no children
            inner = code[token.start + 1 : token.end - 1]
            yield from _bound_names(inner, token_trees(inner, opaque=DATA.match))
        elif NAME.match(token.text):
            yield token.text


def _function_at(tokens: list[Token], at: int) -> _Function | None:
    """Return the function whose parameters are this token, if any."""
    token, following = tokens[at : at + 2]
    is_arrow = following.text == "=>"
    body = tokens[at + 2] if is_arrow else following
    first, name = at, ""
    if not is_arrow:
        if token.text != "(" or body.text != "{" or tokens[at - 1].text in _STATEMENTS:
            return None
        if tokens[at - 1].text not in ("function", "*"):
            first, name = at - 1, tokens[at - 1].text
    while tokens[first - 1].text in ("async", "function", "*"):
        first -= 1
    modifiers = [one.text for one in tokens[first:at]]
    if not is_arrow and body.follows_newline and "function" not in modifiers:
        return None  # it may be a call, and then a block
    if tokens[first - 1].text in ("=", ":"):
        name = tokens[first - 2].text
    parameters = token.children if token.text == "(" else [token]
    if body.text == "{":
        inner = (body.children, body.start + 1, body.end - 1)
    else:
        end = arrow_end(tokens, at + 2)
        inner = ([one for one in tokens[at + 2 :] if 0 < one.end <= end], body.start, end)
    return _Function(name, modifiers, parameters, *inner, has_braces=body.text == "{")
