"""The edits for the rules of `sleep`, which `api/promises.js` states and enforces.

An async function awaits its sleeps. A final call, after which its caller only waits or ends, gets
an empty last argument. A stack trace locates each call at its last argument, and so shows its use:

    async () => sleep(5)    async () => __shell.slept(__shell.defers(sleep)(5) && await …)
    () => a.b(c)            () => a.b(c, ...__shell.none/*use 012*/)

A final call that is missed here can cause a refusal, but never another order. The top level stores
the value of each expression in `__shell.result`, because mongosh awaits the last one.
"""

from __future__ import annotations

import re
from bisect import bisect
from itertools import groupby, pairwise, takewhile
from typing import Final, NamedTuple

from psdb.shell.tokens import END, NAME, STRING, Token, arrow_end, chain_end, statements

# A use has the state of a function after a call, for each state of that function's own caller.
# As in `api/promises.js`, 0 continues, 1 waits for the result, and 2 ends without it. A final
# `=` means that the caller first stores the result, which a timer could see to be missing.
_AWAITED, _RETURNED, _LAST, _UNKNOWN = "111", "012", "002", "000"
_HEADS: Final = ("await", "extends", "catch", "for", "if", "switch", "while", "with")
_NO_EXPRESSIONS: Final = ("break", "class", "const", "continue", "do", "let", "throw", "var")
_BEFORE_RESULT: Final = ("?", ":", "&&", "||", "??", "=", ",")
_COMBINATOR: Final = re.compile(r"Promise\.(?:all|allSettled|any|race|resolve)\(")
_EXECUTOR: Final = re.compile(r"\((?:\s|\(|function\b)*([\w$]+)")
_NO_EFFECT: Final = rf"await|const|let|return|try|var|[\w$.]+\s*[=(]|(?:{STRING})\s*[,+]|[\s\[{{]"


class Edit(NamedTuple):
    """A change of the text. Of several at one position, the lowest rank comes first."""

    position: int
    inserted: str
    removed: str = ""
    rank: int = 0


class Analysis:
    """Finds the `edits` of a statement. `_uses` has those of calls and variables, by position."""

    def __init__(self, code: str, tokens: list[Token], *, is_top_level: bool) -> None:
        self._code, self._uses, self.edits = code, dict[int, tuple[Token, str]](), list[Edit]()
        self._resolvers = list[tuple[str, Token]]()  # each with the arguments of `new Promise`
        self._tokens(tokens, is_async=False)
        self._block(tokens if is_top_level else [], {""}, is_top_level=True)
        for call, use in (pair for pair in self._uses.values() if pair[0].text == "("):
            comma = ", " if call.children and call.children[-1].text != "," else ""
            self.edits.append(Edit(call.end - 1, f"{comma}...__shell.none/*use {use}*/", rank=1))

    def _note(self, token: Token, use: str) -> None:
        self._uses[token.start] = token, max(use, self._uses.get(token.start, (END, use))[1])

    def _tokens(self, siblings: list[Token], *, is_async: bool) -> None:
        tokens, end = [*siblings, *[END] * 5], 0
        for at, token in enumerate(siblings):
            before, after, known = tokens[at - 1], tokens[at + 1], len(self._uses)
            if token.start < end:
                continue
            if before.text == "Promise" and (found := _EXECUTOR.match(self._code, token.start)):
                self._resolvers.append((found[1], token))
            is_arrow = after.text == "=>"
            is_head = is_arrow or (token.text + after.text == "({" and before.text not in _HEADS)
            self._tokens(token.children, is_async=is_async and not is_head)
            if is_head:
                end = arrow_end(tokens, at + 2) if is_arrow else after.end
                body = siblings[at + 1 + is_arrow : bisect(siblings, end, key=lambda one: one.end)]
                head = tokens[max(0, at - (1 if is_arrow else 4)) : at][::-1]
                words = takewhile(lambda one: NAME.match(one.text) or one.text in "*[", head)
                self._tokens(body, is_async=any(one.text == "async" for one in words))
                if body[0].text == "{":
                    self._block(body[0].children, {"", "return"})
                else:
                    self._expression(body, _RETURNED)
            elif _is_call(before, token) and after.text != "{":
                if len(self._uses) > known or before.text in "([":
                    self._note(token, _UNKNOWN)  # a stack trace could locate it at an earlier call
            elif is_async and before.text not in (".", "?.", "function", "new", "typeof"):
                if token.text == "await":
                    last = chain_end(tokens, at + 1 + (after.text == "new"))
                    self._expression(tokens[at + 1 : last + 1], _AWAITED)
                elif (token.text, after.text) == ("sleep", "(") and tokens[at + 2].text != "{":
                    self.edits += [
                        Edit(token.start, "__shell.slept(__shell.defers(", rank=1),
                        Edit(token.end, ")"),
                        Edit(after.end, " && await __shell.slept())", rank=-1),
                    ]

    def _block(self, tokens: list[Token], ends: set[str], *, is_top_level: bool = False) -> None:
        """Note the final calls of a block. Nothing runs after one of `ends`; "" is its own."""
        for following, statement in pairwise([[END], *reversed([*statements(tokens)])]):
            texts = [one.text for one in statement]
            is_last = len(following) == 1 and following[0].text in ends
            if texts[0] in ("{", "try", *_HEADS[3:]):
                for block, inner in _parts(statement, ends | {""} if is_last else ends - {""}):
                    self._block(block, inner, is_top_level=is_top_level)
            elif texts[0] == "return":
                self._expression(statement[1:] if ends else [], _RETURNED)
            elif use := self._passed_on(texts, following):
                self._expression(statement, use)
            elif is_top_level and texts[0] not in _NO_EXPRESSIONS:
                self.edits.append(Edit(statement[0].start, "__shell.result = ", rank=-1))
                self._expression(statement if is_last else [], _RETURNED)
            elif is_last:
                self._expression(statement, _LAST)

    def _passed_on(self, assignment: list[str], following: list[Token]) -> str:
        """Return the use of an assigned variable, if the next statement has no effect before it."""
        if "=" not in assignment[1:3] or "," in assignment or following[0] is END:
            return ""
        variable = re.escape(assignment[assignment.index("=") - 1])
        lead = re.compile(rf"(?:{_NO_EFFECT})*?(?={variable}(?![\w$]))")
        found = lead.match(self._code, following[0].start)
        return self._uses.get(found.end(), (END, ""))[1] if found else ""

    def _expression(self, siblings: list[Token], use: str) -> None:
        """Note the operands whose value is that of an expression."""
        tokens = [*takewhile(lambda one: one.text != "=>", siblings), END]
        use += "=" * any(one.text.endswith("=") for one in tokens)
        stops = [at for at, one in enumerate(tokens) if one is END or one.text in _BEFORE_RESULT]
        for start, end in pairwise([-1, *stops]):
            is_result = tokens[end].text == ":" or end == len(siblings)
            if is_result and start + 1 < end and all(one.text != "," for one in tokens[end:]):
                self._operand(tokens[start + 1 : end], use)

    def _operand(self, tokens: list[Token], use: str) -> None:
        """Note the final call of an operand. In `a.b(c).then(d)`, that is the call of `b`."""
        texts, last = [token.text for token in tokens], tokens[-1]
        is_chain = chain_end([*tokens, END], int(texts[0] == "new")) == len(tokens) - 1
        if not is_chain and texts[0] not in ("async", "function"):
            use = use.replace("1", "0")  # an operator, such as `void`, takes the promise
        if len(tokens) == 1 and last.text == "(":
            self._expression(last.children, use)
        elif texts[-3:] in ([".", "catch", "("], [".", "finally", "("], [".", "then", "("]):
            arguments = groupby(last.children, lambda one: one.text == ",")
            if not any(_has_call([*one]) for _, one in arguments):
                self._operand(tokens[:-3], use if texts[-2] == "catch" else use.replace("2", "1"))
        elif _COMBINATOR.fullmatch("".join(texts)):
            parts = last.children
            parts = parts[0].children if len(parts) == 1 and parts[0].text == "[" else parts
            if all(one.text != "," for one in parts[:-1]):  # another promise could end the wait
                self._expression([one for one in parts if one.text != ","], use)
        elif texts[1:] == ["("] and use[2] == "2" and self._is_resolver(tokens[0]):
            self._expression(last.children, "001=")
        elif len(tokens) == 1 or _is_call(tokens[-2], last):
            self._note(last, use)

    def _is_resolver(self, name: Token) -> bool:
        return any(
            text == name.text and one.start < name.end < one.end for text, one in self._resolvers
        )


def _parts(statement: list[Token], ends: set[str]) -> list[tuple[list[Token], set[str]]]:
    """Return the blocks of a compound statement, each with the statements that end its function."""
    texts = [one.text for one in statement]
    if texts[0] == "switch":
        return [(statement[2].children, ends | {"break"} if "" in ends else ends - {"break"})]
    if texts[0] not in ("if", "try"):
        is_loop = texts[0] != "{"
        return [(statement[2:], ends & {"return"}) if is_loop else (statement[0].children, ends)]
    starts = [at for at, text in enumerate(texts) if text in ("catch", "else", "finally", texts[0])]
    ends = set() if "finally" in texts[:6] else ends  # that block runs after a `return` too
    return [
        (statement[start + 1 + (texts[start] in _HEADS and texts[start + 1] == "(") : end], ends)
        for start, end in pairwise([*starts, len(texts)])
    ]


def _has_call(argument: list[Token]) -> bool:
    """Return whether evaluating an argument runs a function."""
    head = [*takewhile(lambda one: one.text not in ("=>", "{"), argument)]
    calls = {
        a.text for a, b in pairwise(head) if _is_call(a, b) or a.text == "new" or b.text == "`"
    }
    return argument[0].text not in ("async", "function") and not calls <= {"bind"}


def _is_call(before: Token, token: Token) -> bool:
    is_callee = before.ends_operand and before.text not in (*_HEADS, "import", "of")
    return token.text == "(" and (is_callee or before.text == "?.")
