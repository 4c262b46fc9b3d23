"""A tokenizer for valid JavaScript. A pair of brackets is one token, with others as its children.

QuickJS checks the syntax, but exposes no tree. Python's established parsers of JavaScript either
predate `?.` and class fields, or are compiled and could block an installation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

_IN_DOUBLE_QUOTES: Final = r'(?:[^"\\\n]|\\(?s:.))*+'
_IN_SINGLE_QUOTES: Final = r"(?:[^'\\\n]|\\(?s:.))*+"
_IN_CLASS: Final = r"(?:[^]\\\n]|\\.)*+"
_IN_REGEX: Final = rf"(?:[^/\\[\n]|\\.|\[{_IN_CLASS}\])*+"
STRING: Final = f"\"{_IN_DOUBLE_QUOTES}\"|'{_IN_SINGLE_QUOTES}'"
REGEX: Final = f"/{_IN_REGEX}/"
SPACE: Final = re.compile(r"(?:\s+|//.*|/\*(?s:.*?)\*/)*")
NAME: Final = re.compile(r"(?!\d)[\w$#]+")

_OPERAND: Final = rf"{STRING}|\.?\d[\w.]*|[\w$#]+|\+\+|--"
_OPERATOR: Final = r"=>|[!=]==?|(?:&&|\|\||\?\?)=?|\?\.(?!\d)|\.\.\.|."
_AFTER_OPERAND: Final = re.compile(rf"(?P<operand>{_OPERAND})|{_OPERATOR}")
_AFTER_OPERATOR: Final = re.compile(rf"(?P<operand>{REGEX}\w*|{_OPERAND})|{_OPERATOR}")
_TEMPLATE_TEXT: Final = re.compile(r"(?:[^`\\$]|\\(?s:.)|\$(?!\{))*+(?:`|\$\{)")
_BEFORE_OPERAND: Final = re.compile(
    "await|case|delete|do|else|in|instanceof|new|return|throw|typeof|void|yield"
)
_NO_CONTINUATION: Final = re.compile(r"""(?!(?:in|instanceof)$)[\w$#"'{~]|!$|\+\+|--""")
_BEFORE_BLOCK: Final = ("(", "catch", "else", "finally")
_COMPOUND: Final = ("{", "for", "if", "switch", "try", "while")


def _data_pattern(depth: int) -> str:
    """Return a pattern for brackets that hold only literals and calls, and so need no edit."""
    word = r"(?!(?:async|await|Boolean|constructor|eval|if|in|typeof|while|yield)\b)[\w$]+"
    inner = f"|{_data_pattern(depth - 1)}" if depth else ""
    content = rf"(?:[\s,:.+-]+|{STRING}|{word}|//.*|/\*(?s:.*?)\*/{inner})*+"
    return rf"[(\[{{]{content}[)\]}}]"


_DATA: Final = re.compile(rf"(?!\(){_data_pattern(4)}")
"""Tokenizing the documents of a seed script would take longer than inserting them."""
_CODE: Final = re.compile(r"""sleep|\)\s*\{|\A\[\s*[\w$.]+\(|\A\{(?!\s*["'\w$.]+\s*:)""")
"""What looks like data is a block, or may have a sleep or a final call."""


@dataclass(slots=True)
class Token:
    """The `text` of a pair of brackets or of a template is its first character."""

    text: str
    start: int
    end: int
    children: list[Token]
    follows_newline: bool
    ends_operand: bool

    @property
    def begins_statement(self) -> bool:
        """Whether JavaScript inserts a semicolon between an operand and this token."""
        return self.follows_newline and bool(_NO_CONTINUATION.match(self.text))


END: Final = Token("", 0, 0, [], follows_newline=False, ends_operand=False)
"""The padding of a list of tokens, for the look-ahead and for negative indexes."""


def token_trees(code: str) -> list[Token]:
    """Return the outermost tokens. A pair of brackets that holds only data gets no children."""
    return _until_closed(code, 0)[0]


def skip_space(text: str, position: int) -> int:
    space = SPACE.match(text, position)
    return space.end() if space else position


def chain_end(tokens: list[Token], last: int) -> int:
    """Return the index of the last token of an operand such as `a.b(c)[d]`."""
    while tokens[last].text in (".", "?.") or tokens[last + 1].text in (".", "?.", "(", "[", "`"):
        last += 1
    return last


def arrow_end(tokens: list[Token], at: int) -> int:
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


def statements(tokens: list[Token]) -> Iterator[list[Token]]:
    """Yield the statements of a block, without semicolons, labels and function declarations."""
    found: list[Token] = []
    for token, following in zip(tokens, [*tokens[1:], END], strict=False):
        found += [token] * (token.text != ";")
        texts = [one.text for one in found[:2]]
        is_declaration = texts[:1] == ["function"] or texts == ["async", "function"]
        is_block = token.text == "{" and (len(found) == 1 or found[-2].text in _BEFORE_BLOCK)
        is_end = token.ends_operand and following.begins_statement and following.text != "{"
        is_end |= token.text == ";" or (is_block and (is_declaration or texts[0] in _COMPOUND))
        if token.text == ":" and (texts[0] in ("case", "default") or len(found) == 2):
            found = []
        elif following is END or (is_end and following.text not in ("catch", "else", "finally")):
            yield from [found] if found and not is_declaration else []
            found = []


def _until_closed(code: str, end: int) -> tuple[list[Token], int]:
    """Return the tokens up to the next unmatched bracket, and the position after it."""
    tokens: list[Token] = []
    pattern, previous = _AFTER_OPERATOR, ""
    while found := pattern.match(code, start := skip_space(code, end)):
        text, follows_newline = found[0], "\n" in code[end:start]
        if text in (")", "]", "}"):
            return tokens, found.end()
        if text in ("(", "[", "{", "`"):
            if (data := _DATA.match(code, start)) and not _CODE.search(data[0]):
                children, end = list[Token](), data.end()
            else:
                children, end = (_template if text == "`" else _until_closed)(code, found.end())
            is_operand = previous not in ("for", "if", "while")
        else:
            children, end = [], found.end()
            is_keyword = _BEFORE_OPERAND.fullmatch(text) and previous not in (".", "?.")
            is_operand = bool(found["operand"]) and not is_keyword
        tokens.append(Token(text, start, end, children, follows_newline, is_operand))
        # After an operand a slash is a division, but no program divides an object or a function.
        pattern = _AFTER_OPERAND if is_operand and text != "{" else _AFTER_OPERATOR
        previous = "" if previous in (".", "?.") else text  # a property is no keyword
    return tokens, len(code)


def _template(code: str, end: int) -> tuple[list[Token], int]:
    """Return a token for each `${…}` of a template, and the position after the template."""
    tokens = []
    while (text := _TEMPLATE_TEXT.match(code, end)) and text[0].endswith("{"):
        children, end = _until_closed(code, text.end())
        tokens += [Token("{", text.end(), end, children, follows_newline=False, ends_operand=True)]
    return tokens, text.end() if text else len(code)
