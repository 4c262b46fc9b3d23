"""Source instrumentation, for two events that the binding of QuickJS does not report.

The call of an async function becomes a task of `api/promises.js`, which notices an unhandled
rejection. A `typeof` test is announced to `api/refusals.js`, so that it does not end the script:

    async function f(a) {…}    function f(ALL) {return __shell.task(async (a) => {…}, [ALL])}
    async a => …               (ALL) => {return __shell.task(async a => …, [ALL])}
    typeof a.b                 __shell.typeOf(() => typeof a.b)

Lines keep their numbers. Each insertion is enclosed in comments, by which `api/main.js` removes it
from the text of a function, because that function may be sent to the server.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import takewhile
from typing import Final, NamedTuple

from psdb.shell import syntax
from psdb.shell.tokens import Token, token_trees

_KEYWORD: Final = re.compile(r"\b(?:async|typeof)\b")
_NAME: Final = re.compile(r"(?!\d)[\w$#]+")
_TASK: Final = "{return __shell.task("
_DOTS: Final = (".", "?.")
_END: Final = Token("", 0, 0, [], follows_newline=False, ends_operand=False)


class _Edit(NamedTuple):
    position: int
    inserted: str
    removed: int = 0


def instrument(code: str) -> str:
    """Return a valid statement with the insertions."""
    if not _KEYWORD.search(code):
        return code
    parts, end = [], 0
    for position, inserted, removed in sorted(_edits(token_trees(code)), key=lambda one: one[0]):
        parts += [code[end:position], inserted and f" /*<psdb*/{inserted}/*psdb>*/"]
        end = position + removed
    result = "".join(parts) + code[end:]
    return result if syntax.is_valid(result) else code  # the tokenizer has misread a slash


def _edits(siblings: list[Token]) -> Iterator[_Edit]:
    """Yield the edits from the last token to the first, so that an inner one is closed first."""
    tokens = [*siblings, *[_END] * 4]  # for the look-ahead, and for the index -1
    for at in reversed(range(len(siblings))):
        token = tokens[at]
        if token.children:
            yield from _edits(token.children)
        elif tokens[at - 1].text in _DOTS:
            continue
        elif token.text == "typeof":
            yield from _type_test(tokens, at)
        elif token.text == "async" and not tokens[at + 1].follows_newline:
            yield from _async_function(tokens, at)


def _type_test(tokens: list[Token], at: int) -> Iterator[_Edit]:
    last = at + 1
    if tokens[last].text == "new":
        last += 1
    if not tokens[last].ends_operand or tokens[last].text in ("async", "class", "function"):
        return
    while tokens[last].text in _DOTS or tokens[last + 1].text in (*_DOTS, "(", "[", "`"):
        last += 1
    # A brace follows if `typeof` is the name of a method.
    if tokens[last + 1].text not in ("{", "++", "--") and not _suspends(tokens[at : last + 1]):
        yield _Edit(tokens[at].start, "__shell.typeOf(() => ")
        yield _Edit(tokens[last].end, ")")


def _suspends(tokens: list[Token]) -> bool:
    return any(one.text in ("await", "yield") or _suspends(one.children) for one in tokens)


def _async_function(tokens: list[Token], at: int) -> Iterator[_Edit]:
    keyword, first, second = tokens[at : at + 3]
    if second.text == "=>" and first.ends_operand:
        names = _forwarded(first.children if first.text == "(" else [first])
        yield _Edit(keyword.start, f"({names}) => {_TASK}")
        yield _Edit(_arrow_end(tokens, at + 3), f", [{names}])}}")
        return
    at += 3 if first.text == "function" and _NAME.match(second.text) else 2
    parameters, body = tokens[at : at + 2]
    if parameters.text == "(" and body.text == "{":  # a generator has an asterisk
        names = _forwarded(parameters.children)
        yield _Edit(keyword.start, "", len(keyword.text))
        yield _Edit(parameters.start, f"({names}) {_TASK}async ")
        yield _Edit(parameters.end, " =>")
        yield _Edit(body.end, f", [{names}])}}")


def _forwarded(parameters: list[Token]) -> str:
    """Return a parameter list that takes all arguments, and keeps the function's `length`."""
    declared = "".join(token.text for token in parameters).split(",")
    required = takewhile(lambda one: one and "=" not in one and "..." not in one, declared)
    return "".join(f"__{at}, " for at, _ in enumerate(required)) + "...__arguments"


def _arrow_end(tokens: list[Token], at: int) -> int:
    """Return the end of an arrow function whose body begins with this token."""
    conditions = 0
    while not (tokens[at].text == "{" and tokens[at - 1].text == "=>" and not conditions):
        following = tokens[at + 1]
        conditions += {"?": 1, ":": -1}.get(following.text, 0)
        if following.text in ("", ",", ";") or conditions < 0:
            break
        if tokens[at].ends_operand and following.begins_statement:
            break
        at += 1
    return tokens[at].end
