"""The edits for the rules of `sleep`, which `api/promises.js` states and enforces.

An async function awaits its sleeps. A final call, after which its caller only waits or ends, is
announced with a `_Use`. Each function begins with its number, by which the use refers to it:

    async () => sleep(5)    async () => (__shell.defers(sleep)(5) ? await SLEPT : SLEPT)
    () => a.b(c)            () => /*#7*/ __shell.final(7, 1, 2, a, __owner => __owner.b)(c)

A final call that is missed here can cause a refusal, but never another order. The top level stores
the value of each expression in `__shell.result`, because mongosh awaits the last one.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Iterator
from itertools import count, pairwise, takewhile
from typing import Final, NamedTuple

from psdb.shell.tokens import DATA, END, NAME, Token, arrow_end, chain_end, statements, token_trees

type Insertion = tuple[int, str, int]
"""A position, a text and a rank. At one position, a lower rank comes first; other edits have 0."""

_WAITS, _ENDS = 1, 2
_HEADS: Final = ("await", "catch", "for", "if", "switch", "while", "with")
_CLAUSES: Final = ("catch", "else", "finally")
_NO_EXPRESSIONS: Final = ("break", "class", "const", "continue", "do", "let", "throw", "var")
_BEFORE_RESULT: Final = ("", "?", ":", "&&", "||", "??", "=", "void")
_COMBINATOR: Final = re.compile(r"Promise\.(?:all|allSettled|any|race|resolve)\(")
_INVOKED_FUNCTION: Final = re.compile(r"(!|void)?(?:async)?function[\w$]*\(\{\(")
_CODE: Final = re.compile(r"""sleep|\)\s*\{|\A\[\s*[\w$.]+\(|\A\{(?!\s*["'\w$.]+\s*:)""")
_NUMBERS: Final = count(1)
_WORDS: Final = set[str]()
"""The words of `note_words` so far. Like a program's functions, they outlive it."""


class _Use(NamedTuple):
    """A caller passes on at most `limit`, if its own caller has at least the state `needs`.

    `function` is 0 at the top level, negative if it is async, and "null" if the call is awaited.
    """

    function: int | str = "null"
    needs: int = _WAITS
    limit: int = _ENDS

    @property
    def opening(self) -> str:
        return f"__shell.final({self.function}, {self.needs}, {self.limit}, "


def note_words(program: str) -> None:
    """Only a script that may have both sleeps and promises pays for the edits of every function."""
    _WORDS.update(re.findall(r"\b(?:async|load|Promise|sleep)\b", program))


def insertions(code: str, *, is_top_level: bool) -> Iterator[Insertion]:
    has_promises = bool(_WORDS - {"sleep"})
    if "async" in code or has_promises:
        tokens = token_trees(code, opaque=_data_at)
        has_plain = has_promises and bool(_WORDS & {"load", "sleep"})
        yield from _in_tokens(tokens, is_async=False, has_plain=has_plain)
        yield from _in_block(tokens, 0, {""}) if is_top_level else ()


def _data_at(code: str, start: int) -> re.Match[str] | None:
    data = DATA.match(code, start)
    return None if data and _CODE.search(data[0]) else data


def _in_tokens(siblings: list[Token], *, is_async: bool, has_plain: bool) -> Iterator[Insertion]:
    tokens, end = [*siblings, *[END] * 5], 0
    for at, token in enumerate(siblings):
        before, after = tokens[at - 1].text, tokens[at + 1]
        if token.start < end:
            continue
        if after.text == "=>" or (token.text + after.text == "({" and before not in _HEADS):
            first = at + 2 if after.text == "=>" else at + 1
            end = arrow_end(tokens, first) if after.text == "=>" else after.end
            body = siblings[first : bisect(siblings, end, key=lambda one: one.end)]
            head = tokens[max(0, at - (1 if after.text == "=>" else 4)) : at][::-1]
            words = takewhile(lambda one: NAME.match(one.text) or one.text in "*[", head)
            yield from _in_function(body, any(one.text == "async" for one in words), has_plain)
        elif token.text == "typeof":  # `instrumentation.py` moves its operand into a function
            end = tokens[chain_end(tokens, at + 1)].end
        else:
            yield from _in_tokens(token.children, is_async=is_async, has_plain=has_plain)
            if not is_async or before in (".", "?.", "new", "function"):
                continue
            if token.text == "await":
                last = chain_end(tokens, at + 1 + (after.text == "new"))
                yield from _in_expression(tokens[at + 1 : last + 1], _Use())
            elif (token.text, after.text) == ("sleep", "(") and tokens[at + 2].text != "{":
                # A bare parenthesis would continue the previous line.
                yield from (
                    (token.start, "__shell.identity(__shell.defers(", 2),
                    (token.end, ")", -1),
                )
                yield after.end, " ? await __shell.slept() : __shell.slept())", -2


def _in_function(body: list[Token], is_async: bool, has_plain: bool) -> Iterator[Insertion]:
    has_braces = body[0].text == "{"
    if is_async or has_plain:
        number = next(_NUMBERS) * (-1 if is_async else 1)
        yield body[0].start + has_braces, f"/*#{number}*/", -3
        if has_braces:
            yield from _in_block(body[0].children, number, {"", "return"})
        else:
            yield from _in_expression(body, _Use(number))
    yield from _in_tokens(body, is_async=is_async, has_plain=has_plain)


def _in_block(tokens: list[Token], function: int, ends: set[str]) -> Iterator[Insertion]:
    """Yield the final calls of statements. Nothing runs after one of `ends`; "" is the block's."""
    for statement, following in pairwise([*statements(tokens), [END]]):
        texts, rest = [one.text for one in statement], [one.text for one in following]
        is_last = len(rest) == 1 and rest[0] in ends
        inner = ends | {""} if is_last else ends - {""}
        if "finally" in texts[:6] and texts[0] == "try":  # it runs after a `return` too
            inner = set()
        if texts[0] == "{":
            yield from _in_block(statement[0].children, function, inner)
        elif texts[0] in ("if", "try"):
            starts = [at for at, text in enumerate(texts) if text in (*_CLAUSES, texts[0])]
            for start, end in pairwise([*starts, len(texts)]):
                start += 1 + (texts[start] in _HEADS and texts[start + 1] == "(")
                yield from _in_block(statement[start:end], function, inner)
        elif texts[0] == "switch":
            inner = inner | {"break"} if is_last else inner - {"break"}
            yield from _in_block(statement[2].children, function, inner)
        elif texts[0] in _HEADS[1:]:
            yield from _in_block(statement[2:], function, ends & {"return"})
        elif texts[0] == "return":
            yield from _in_expression(statement[1:] if ends else [], _Use(function))
        elif "=" in texts[1:3] and "," not in texts and _passes_on(texts, rest, ends):
            use = _Use(function) if "await" not in rest else _Use()
            yield from _in_expression(statement[texts.index("=") + 1 :], use)
        elif not function and texts[0] not in _NO_EXPRESSIONS:
            yield statement[0].start, "__shell.result = ", -1
            yield from _in_expression(statement if is_last else [], _Use(0))
        elif is_last:
            yield from _in_expression(statement, _Use(function, needs=_ENDS))


def _passes_on(assignment: list[str], following: list[str], ends: set[str]) -> bool:
    """Return whether the next statement only awaits or returns the assigned variable."""
    name, lead = assignment[assignment.index("=") - 1], following[:-1]
    is_awaited = lead[-1:] == ["await"] and lead[-2:-1] in ([], ["="], ["return"])
    is_returned = lead == ["return"] and "return" in ends
    return following[-1] == name and "(" not in following and (is_awaited or is_returned)


def _in_expression(siblings: list[Token], use: _Use) -> Iterator[Insertion]:
    """Yield the edits of the calls whose result is that of an expression."""
    tokens, first = [*siblings, *[END] * 3], 0
    texts = [token.text for token in tokens]
    use = use._replace(needs=_ENDS) if "void" in texts or texts[0] == "!" else use
    if invoked := _INVOKED_FUNCTION.fullmatch("".join(texts)):
        yield from ((tokens[bool(invoked[1])].start, use.opening, -1), (siblings[-2].end, ")", 1))
    while texts[first] not in ("", "=>", "function"):
        last = chain_end(tokens, first + (texts[first] == "new"))
        if not tokens[first].ends_operand and texts[first] != "new":
            last = first
        elif texts[first - 1] in (*_BEFORE_RESULT, ",") and texts[last + 1] in ("", ";", ":"):
            if "," not in texts[last:]:
                yield from _in_chain(tokens[first : last + 1], use)
        first = last + 1


def _in_chain(chain: list[Token], use: _Use) -> Iterator[Insertion]:
    """Yield the edits of an operand such as `a.b(c).then(d)`, whose final call is that of `b`."""
    texts = [token.text for token in chain]
    if texts[-1] != "(" or texts[0] in ("eval", "import", "sleep") or texts == ["super", "("]:
        return
    if len(chain) == 1:
        yield from _in_expression(chain[0].children, use)
    elif texts[-3:-1] in ([".", "catch"], [".", "finally"], [".", "then"]):
        handler = [*takewhile(lambda one: one.text not in ("=>", "{"), chain[-1].children)]
        calls = [a.text for a, b in pairwise(handler) if b.text == "(" and a.ends_operand]
        if set(calls) <= {"async", "bind", "function"}:  # any other call would run at once
            yield from _in_chain(
                chain[:-3], use if texts[-2] == "catch" else use._replace(limit=_WAITS)
            )
    elif _COMBINATOR.fullmatch("".join(texts)):
        parts = chain[-1].children
        parts = parts[0].children if len(parts) == 1 and parts[0].text == "[" else parts
        if all(one.text != "," for one in parts[:-1]):  # another promise could end the wait
            yield from _in_expression([one for one in parts if one.text != ","], use)
    elif texts[0] == "new" and texts.index("(") == len(texts) - 1:
        yield from ((chain[1].start, f"({use.opening}", 1), (chain[-2].end, "))", -1))
    else:
        yield from _in_callee(chain[:-1], use)


def _in_callee(chain: list[Token], use: _Use) -> Iterator[Insertion]:
    """Yield the edits that pass a callee to `final`, a method as its owner and a getter."""
    is_optional = chain[-1].text == "?."
    chain = chain[:-1] if is_optional else chain
    texts = ["", *(token.text for token in chain)]
    is_member = texts[-2] in (".", "?.")
    member = chain[-2] if is_member else chain[-1] if texts[-1] == "[" and texts[-2] else None
    closing = ")"
    if member and member.text == "?.":
        # `final(…)?.()` must skip the call for a missing owner, but fail for a missing method.
        closing = ")" if is_optional else " ?? (__owner == null ? null : 0))?."
    elif "?." in texts:
        return  # the owner may be missing because the chain has been cut short, or by a fault
    is_inherited = texts[1] == "super" and member is chain[1]
    yield chain[0].start, use.opening + "this, () => " * is_inherited, 1
    if member and not is_inherited:
        yield member.start, ", __owner => __owner", 1
    yield chain[-1].end, closing, -1
