"""Source instrumentation, for events that the binding of QuickJS does not report.

The call of an async function becomes a task of `api/promises.js`, which notices an unhandled
rejection. A test for a feature is announced to `api/refusals.js`, so that it sees `undefined`:

    async function f(a) {…}    function f(ALL) {return __shell.task(async (a) => {…}, [ALL])}
    async a => …               (ALL) => {return __shell.task(async a => …, [ALL])}
    typeof a.b                 __shell.typeOf(() => typeof __shell.tested(a.b))
    a.b || c                   __shell.tested(a.b) || c
    a.b?.()                    __shell.testedOwner(a, "b").b?.()
    "b" in a                   "b" in __shell.searched(a, "b")
    a.constructor              __shell.constructorOf(a.constructor)
    eval(text)                 eval(__shell.instrumented(text))

`sleeps.py` adds the edits that `sleep` needs. Lines keep their numbers. Each edit is marked by
comments, by which `api/async_functions.js` undoes it in the text of a function.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from psdb.shell import syntax
from psdb.shell.sleeps import Analysis, Edit
from psdb.shell.tokens import END, NAME, STRING, Token, arrow_end, chain_end, token_trees

_KEYWORD: Final = re.compile(r"\b(?:async|constructor|eval|typeof)\b")
_STRING_OR_TEST: Final = re.compile(rf"{STRING}|([!?]|&&|\|\||==|\b(?:Boolean|if|in|while)\b)")
_KEY: Final = re.compile(rf"{STRING}|(?!\d)[\w$]+")
_TASK: Final = "{return __shell.task("
_DOTS: Final = (".", "?.")
_EQUALITIES: Final = ("==", "!=", "===", "!==")
_BINARY: Final = ("+", "-", "*", "/", "%", "<", ">", "in", "instanceof")
_NULLISH: Final = ("null", "undefined", "void")
_NO_OPERANDS: Final = ("async", "class", "extends", "for", "function", "if", "of", "super", "while")
_WORDS: Final = set[str]()
"""The words of `note_words` so far. Like a program's functions, they outlive it."""


def note_words(program: str) -> None:
    """Only a script that may have promises pays for the edits of `sleeps.py`."""
    _WORDS.update(re.findall(r"\b(?:async|load|Promise)\b", program))


def instrument(code: str, *, is_top_level: bool = False) -> str:
    """Return a valid statement with the edits."""
    has_promises = bool(_WORDS) or "async" in code
    has_test = any(one[1] for one in _STRING_OR_TEST.finditer(code))
    if not (has_promises or has_test or _KEYWORD.search(code)):
        return code
    trees = token_trees(code)
    waits = Analysis(code, trees, is_top_level=is_top_level).edits if has_promises else []
    # An edit is invalid if a method is named `if`, or if the tokenizer has misread a slash.
    for has_tests, added in ((True, waits), (True, []), (False, waits), (False, [])):
        if syntax.is_valid(result := _edited(code, [*_edits(trees, has_tests=has_tests), *added])):
            return result
    return code


def _edited(code: str, edits: list[Edit]) -> str:
    parts, end = [], 0
    for position, inserted, removed, _ in sorted(edits, key=lambda one: (one.position, one.rank)):
        mark = f"/*<psdb {removed}>*/" if removed else f" /*<psdb*/{inserted}/*psdb>*/"
        parts += [code[end:position], mark]
        end = position + len(removed)
    return "".join(parts) + code[end:]


def _edits(siblings: list[Token], *, has_tests: bool, head: str = "") -> Iterator[Edit]:
    """Yield the edits from the last token to the first, so that an inner one is closed first.

    If the tokens are in parentheses, `head` is the token before those.
    """
    tokens = [*siblings, *[END] * 4]
    for at in reversed(range(len(siblings))):
        token, previous = tokens[at], tokens[at - 1]
        if token.children:
            callee = previous.text if token.text == "(" else ""
            is_eval = callee == "eval" and tokens[at + 1].text != "{"  # or else it is a method
            if is_eval and tokens[at - 2].text not in _DOTS:
                yield Edit(token.start, "(__shell.instrumented")
                yield Edit(token.end, ")")
            yield from _edits(token.children, has_tests=has_tests, head=callee)
        if previous.text in _DOTS:
            continue
        if token.text == "typeof":
            yield from _type_test(tokens, at)
        elif token.text == "async" and not tokens[at + 1].follows_newline:
            yield from _async_function(tokens, at)
        elif has_tests and _begins_chain(previous, token):
            yield from _chain_tests(tokens, at, head)


# -- tests for a feature ---------------------------------------------------------------------------


def _begins_chain(previous: Token, token: Token) -> bool:
    """Return whether a token begins an operand such as `a.b(c)[d]` that a call can enclose."""
    if not token.ends_operand or previous.text in ("new", "++", "--", "delete"):
        return False
    if token.text in ("(", "["):
        return not previous.ends_operand
    return token.text not in _NO_OPERANDS and bool(NAME.match(token.text))


def _chain_tests(tokens: list[Token], first: int, head: str) -> Iterator[Edit]:
    """Enclose each part of a chain that is tested. All these calls begin at its first token."""
    last = chain_end(tokens, first)
    calls: list[tuple[str, int, str]] = []  # the function, the last token, and further arguments
    is_cut = False  # enclosing `a?.b` in `a?.b.c` would stop `?.` from skipping the rest
    for at in range(first, last + 1):
        following, after = tokens[at + 1].text, tokens[at + 2].text
        is_member = tokens[at - 1].text in _DOTS
        if following in ("&&=", "||=", "??=") or (following == "?." and after == "("):
            if is_member and (not is_cut or tokens[at - 1].text == "?."):
                calls.append(("testedOwner", at - 2, f', "{tokens[at].text}"'))
            elif at == first and following == "?.":
                calls.append(("tested", at, ""))
        elif following == "?.":
            calls.append(("tested", at, ""))
        is_cut |= tokens[at].text == "?."
    if tokens[last + 1].text not in ("{", "++", "--", "=>"):
        is_constructor = last > first and tokens[last].text == "constructor"
        if is_constructor and tokens[last + 1].text not in ("=", "&&=", "||=", "??="):
            calls.append(("constructorOf", last, ""))
        elif head != "for" and (key := _searched_key(tokens, first)):
            calls.append(("searched", last, f", {key}"))
        elif _is_tested(tokens, first, last, is_condition=head in ("Boolean", "if", "while")):
            calls.append(("tested", last, ""))
    yield from (Edit(tokens[first].start, f"__shell.{name}(") for name, _, _ in reversed(calls))
    yield from (Edit(tokens[end].end, f"{arguments})") for _, end, arguments in calls)


def _searched_key(tokens: list[Token], first: int) -> str:
    """Return the `key` of `key in chain`, if that can be evaluated twice."""
    before, key, operator = (tokens[first - back].text for back in (3, 2, 1))
    is_whole = before not in (*_DOTS, *_BINARY, "new", "typeof")
    return key if operator == "in" and is_whole and _KEY.fullmatch(key) and "\n" not in key else ""


def _is_tested(tokens: list[Token], first: int, last: int, *, is_condition: bool) -> bool:
    before, after = tokens[first - 1].text, tokens[last + 1].text
    if before in _EQUALITIES:  # `void 0` has two tokens
        return tokens[first - 2].text in _NULLISH or tokens[first - 3].text == "void"
    if before == "typeof":  # a bare name may be undeclared
        return last > first or not _variable(tokens[first])
    if before in _BINARY:  # the operator uses the value, as in `a instanceof b || c`
        return False
    if after in _EQUALITIES:
        return before == "!" or tokens[last + 2].text in _NULLISH
    return before == "!" or after in ("&&", "||", "??", "?") or (is_condition and not after)


def _type_test(tokens: list[Token], at: int) -> Iterator[Edit]:
    first = at + 2 if tokens[at + 1].text == "new" else at + 1
    operand, last = tokens[first], chain_end(tokens, first)
    if not operand.ends_operand or operand.text in ("async", "class", "function"):
        return
    # A brace follows if `typeof` is the name of a method.
    if tokens[last + 1].text not in ("{", "++", "--") and not _suspends(tokens[at : last + 1]):
        name = _variable(operand) if last == at + 1 else ""
        yield Edit(tokens[at].start, "__shell.typeOf(() => ")
        yield Edit(tokens[last].end, f", () => {name})" if name else ")")


def _variable(token: Token) -> str:
    """Return the name that a token has, perhaps in parentheses, or else an empty string."""
    if token.text == "(" and len(token.children) == 1:
        return _variable(token.children[0])
    return token.text if NAME.match(token.text) else ""


def _suspends(tokens: list[Token]) -> bool:
    return any(one.text in ("await", "yield") or _suspends(one.children) for one in tokens)


# -- async functions -------------------------------------------------------------------------------


def _async_function(tokens: list[Token], at: int) -> Iterator[Edit]:
    keyword, first, second = tokens[at : at + 3]
    if second.text == "=>" and first.ends_operand:
        names = _forwarded(first.children if first.text == "(" else [first])
        yield Edit(keyword.start, f"({names}) => {_TASK}")
        yield Edit(arrow_end(tokens, at + 3), f", [{names}])}}")
        return
    at += 3 if first.text == "function" and NAME.match(second.text) else 2
    parameters, body = tokens[at : at + 2]
    if parameters.text == "(" and body.text == "{":  # a generator has an asterisk
        names = _forwarded(parameters.children)
        yield Edit(keyword.start, "", keyword.text)
        yield Edit(parameters.start, f"({names}) {_TASK}async ")
        yield Edit(parameters.end, " =>")
        yield Edit(body.end, f", [{names}])}}")


def _forwarded(parameters: list[Token]) -> str:
    """Return a parameter list that takes all arguments, and keeps the function's `length`."""
    declared = "".join(token.text for token in parameters).split(",")
    required = takewhile(lambda one: one and "=" not in one and "..." not in one, declared)
    return "".join(f"__{at}, " for at, _ in enumerate(required)) + "...__arguments"
