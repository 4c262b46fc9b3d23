"""Translation of a script, which may mix JavaScript with the shell's commands, to one program.

A command is recognized only where a top-level statement can begin. QuickJS decides where that is:
the text since the previous statement must be valid by itself. So `clear` in a block, a comment or a
string is never a command. The program has the script's line numbers, and three kinds of changes:

    use shop             __shell.command("use", "shop");
    db.orders.count()    __shell.value((db.orders.count()));
    const limit = 5      var limit = 5;

The last lets a variable outlive its program and be declared again, as in mongosh.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from psdb.notation.parser import NotationError, Parser
from psdb.shell import syntax
from psdb.shell.commands import COMMANDS
from psdb.shell.instrumentation import instrument, note_words
from psdb.shell.tokens import REGEX, SPACE, STRING, skip_space
from psdb_base.text_files import detect_encoding, encoding_label

_OPERATOR: Final = r"(?:[-+*/%&|?!<>]*=|[.,?:]|&&|\|\|)"
_COMMAND: Final = re.compile(
    rf"({'|'.join(COMMANDS)})(?=[\s;]|$)"
    rf"(?!(?>{SPACE.pattern}){_OPERATOR}|[ \t]*(?:\(|[-+*/<>] ))"
)
"""The name of a command, unless an operator shows it to be a variable, as in `query = {}`."""
_SHORT_COMMAND: Final = re.compile(
    r"(?:(?:exit|quit)(?:[ \t]+\d+)?|help|it|(?:show|use)[ \t]+[^\s;]+)"
    r"(?=[ \t]*;|[ \t]+/[/*])|\w+(?=[ \t]*;)"
)
"""These commands end at a semicolon or a comment. In the others, that may be part of an `_id`."""
_BEFORE_DOCUMENT: Final = re.compile(r"(?:insert|query)[ \t]+(?=[\[{])|update[^{\n]*(?=\{)")
_POSSIBLE_END: Final = re.compile(r"[;}]|(?<![,(\[{])(?:\n|(?<!:)/(?=/))")
_CLAUSE: Final = re.compile(r"(?:catch|else|finally|in|instanceof)(?![\w$])")
_WORD: Final = re.compile(r"""[\w$"']""")
_DECLARATION: Final = re.compile(r"(?:const|let)(?=\s*[\[{]|\s+[\w$])")
_DECLARED: Final = re.compile(r"(?:const|let|var)\s+([\w$]+)")
_HANDLED: Final = re.compile(r"([\w$]+)\s*\.(?:catch|finally|then)\(")
_CLASS: Final = re.compile(r"class\s+([\w$]+)")
_FUNCTION: Final = re.compile(r"(?:async\s+)?function\b")
_ASSIGNMENT: Final = re.compile(r"[\w$.]+(?:\[.*?\][\w$.]*)?\s*(?:\?\?|\|\|)?=(?![=>])")
_RECEIVER: Final = re.compile(r"(?!db\b)[A-Za-z_$][\w$]*(?=\s*\.)")
_CLOSING_LINE: Final = re.compile(r"\n[)\]}]")
_IN_TEMPLATE: Final = r"(?:[^`\\]|\\(?s:.))*+"
_TOKEN: Final = re.compile(
    rf"""{STRING}|`{_IN_TEMPLATE}`|//.*|/\*(?s:.*?)\*/"""
    # A slash after an operand is a division, and any other begins a regular expression.
    rf"|(?:(?<![\w)\]<])(?<![\w)\]] )|(?<=return )){REGEX}"
    r"|[\w ,.:]+|\\.|(?s:.)"
)
"""A literal or a comment, or else a piece of code that has at most one bracket."""
_DEPTHS: Final = dict.fromkeys("([{", 1) | dict.fromkeys(")]}", -1)
_ATTEMPTS_MAX: Final = 50


class ScriptError(Exception):
    """A syntax error, or an error that a script did not catch."""

    def __init__(self, name: str, line: int, message: str) -> None:
        super().__init__(f"{name}, line {line}: {message}" if name else message)


class UnfinishedError(ScriptError):
    """More lines could make the script valid."""


class Program(NamedTuple):
    """A translated script. `path` has the directory and the path of its file, if any.

    `steps` counts the statements that do something. With `is_part`, another program may follow.
    """

    name: str
    code: str
    first_line: int
    steps: int
    is_part: bool
    path: tuple[str, str] | None = None


def read_file(name: str) -> Program:
    path = Path(name).absolute()
    program = translate(name, Decoder(name).decode(Path(name).read_bytes()))
    return program._replace(path=(str(path.parent), str(path)))


class Decoder:
    """Decodes a script that may arrive in pieces. The first piece determines the encoding."""

    def __init__(self, name: str) -> None:
        self._name, self._encoding, self._line = name, "", 1

    def decode(self, data: bytes, *, is_final: bool = True) -> str:
        if not self._encoding:
            self._encoding = detect_encoding(data)
            self._decoder = codecs.getincrementaldecoder(self._encoding)()
        try:
            text = self._decoder.decode(data, is_final)
        except UnicodeDecodeError as error:
            line = self._line + error.object.count(b"\n", 0, error.start)
            message = f"the text is not valid {encoding_label(self._encoding)}; save it as UTF-8"
            raise ScriptError(self._name, line, message) from None
        self._line += text.count("\n")
        return text.removesuffix("\x1a")  # the end-of-file mark of DOS


def translate(
    name: str, text: str, first_line: int = 1, *, may_continue: bool = False, is_part: bool = False
) -> Program:
    """Return the program of a script. Raises ScriptError if any of its JavaScript is invalid.

    With `may_continue`, UnfinishedError is also raised for a command with an unfinished document.
    With `is_part`, more of the script may follow, so no statement counts as its last.
    """
    outcome = "nothing was run" if first_line == 1 else f"nothing was run from line {first_line} on"
    text = re.sub(r"\A#!.*", "", re.sub(r"\r\n?", "\n", text))
    note_words(text)
    parts: list[str] = []
    line, end, steps = first_line, 0, 0
    marker = None  # the index of the previous step's `at`, if no line has ended since
    while (start := skip_space(text, end)) < len(text):
        newlines = text.count("\n", end, start)
        line, marker = line + newlines, None if newlines else marker
        if command := _COMMAND.match(text, start):
            end, is_open = _command_end(text, start)
            if is_open and may_continue:
                raise UnfinishedError(name, line, "the document is incomplete")
            code = _command_code(command[1], text[start:end])
        else:
            end = _statement_end(text, start)
            if has_handler := _has_handler(text, start, skip_space(text, end)):
                end = _statement_end(text, skip_space(text, end))
            _check(name, line, text[start:end], outcome)
            is_last = not is_part and skip_space(text, end) == len(text)
            code = (
                _statement_code(text[start:end], is_last=is_last)
                + ";__shell.showResult()" * has_handler
            )
        parts.append("\n" * newlines)
        if code != ";" and not _FUNCTION.match(text, start):
            if marker is not None:
                parts[marker] = parts[marker].replace(")", ", true)")
            marker, steps = len(parts), steps + 1
            parts.append(f"__shell.at({line});")
        parts += [code, ";"]
        line += text.count("\n", start, end)
        if command and command[1] in ("exit", "quit"):
            break
    _check(name, first_line, code := "".join(parts), outcome)
    return Program(name, code, first_line, steps, is_part)


def _check(name: str, first_line: int, code: str, outcome: str) -> None:
    if problem := syntax.problem_in(code):
        line = first_line + min(problem.line - 1, code.rstrip().count("\n"))
        if syntax.is_unfinished(code):
            message = f"SyntaxError: the statement has no end; {outcome}"
            raise UnfinishedError(name, first_line, message)
        reason = problem.message
        if syntax.is_valid(re.sub(r"\bawait\b", "", code)):
            reason = "await works only in an async function, and the shell's methods need none"
        raise ScriptError(name, line, f"SyntaxError: {reason}; {outcome}")


def _line_end(text: str, position: int) -> int:
    end = text.find("\n", position)
    return len(text) if end < 0 else end


# -- commands --------------------------------------------------------------------------------------


def _command_end(text: str, start: int) -> tuple[int, bool]:
    """Return the end of a command, and whether the text ends within its document."""
    if short := _SHORT_COMMAND.match(text, start):
        return short.end(), False
    end = _line_end(text, start)
    if not (before := _BEFORE_DOCUMENT.match(text, start)):
        return end, False
    with suppress(NotationError):
        parser = Parser(text, before.end())
        parser.value(0)
        return _line_end(text, parser.position), False
    # The command will fail. It takes the lines of its document, but not the next command.
    while syntax.is_unfinished(f"_ = {text[before.end() : end]}"):
        if end == len(text) or _COMMAND.match(text, end + 1):
            return end, end == len(text)
        end = _line_end(text, end + 1)
    return end, False


def _command_code(name: str, text: str) -> str:
    call = f'__shell.command("{name}", {json.dumps(text.removeprefix(name).strip())})'
    expression = text[: _statement_end(text, 0)].removesuffix(";")
    if name not in ("exit", "quit", "use") and syntax.is_expression(expression):
        # The script may have a variable of this name, which only running it can show.
        padding = "\n" * (text.count("\n") - expression.count("\n"))
        return f'__shell.has("{name}") ? __shell.value(({expression})) : {call}{padding}'
    return call + "\n" * text.count("\n")


# -- JavaScript ------------------------------------------------------------------------------------


def _statement_end(text: str, start: int) -> int:
    """Return the end of a statement, or that of the text if the statement is invalid.

    After a missed end, two statements run as one, and the first value is not shown. An end before
    a word must not be missed, because `_statement_code` sees only the first declaration.
    """
    depth, counted, previous = 0, start, start
    for attempt, (end, following) in enumerate(_possible_ends(text, start)):
        # Parsing a long statement again at each of its semicolons would take quadratic time. The
        # count misreads some nested templates, so an unindented closing bracket is tried too.
        while counted < end and (token := _TOKEN.match(text, counted)):
            depth, counted = depth + _DEPTHS.get(token[0], 0), token.end()
        piece, previous = text[previous:end], end
        is_nested = counted > end or (depth > 0 and not _CLOSING_LINE.search(piece))
        if attempt > _ATTEMPTS_MAX and is_nested and not _COMMAND.match(text, following):
            continue
        code = text[start:end]
        # Within a line, only the brace of a block ends a statement, and not that of an object.
        is_within_line = code.endswith("}") and following < len(text)
        is_within_line &= "\n" not in text[end:following]
        if syntax.is_valid(f"{code} 0" if is_within_line else code) and code.strip() != "let":
            if not _ends_in_comment(code):
                return end
    return len(text)


def _possible_ends(text: str, start: int) -> Iterator[tuple[int, int]]:
    """Yield each place where the next token cannot continue a statement, and its offset."""
    is_declaration = bool(_FUNCTION.match(text, start) or _CLASS.match(text, start))
    for found in _POSSIBLE_END.finditer(text, start):
        end = found.end() if found[0] in ";}" else found.start()
        following = skip_space(text, end)
        is_same_line = "\n" not in text[end:following]
        is_word = bool(_WORD.match(text, following))
        if found[0] == "}":  # as in `class A {} class B {}`
            is_possible = is_declaration or (is_same_line and is_word)
        else:
            is_possible = (
                found[0] == ";" or following == len(text) or (is_word and not is_same_line)
            )
        if is_possible and not _CLAUSE.match(text, following):
            yield end, following


def _has_handler(text: str, start: int, following: int) -> bool:
    """Return whether two statements are one step, as in `var p = f(); p.then(g)`."""
    declared, handled = _DECLARED.match(text, start), _HANDLED.match(text, following)
    return bool(declared and handled and declared[1] == handled[1])


def _ends_in_comment(code: str) -> bool:
    return "//" in code.rpartition("\n")[2] and syntax.is_valid(f"{code} )")


def _statement_code(code: str, *, is_last: bool) -> str:
    edited = instrument(code, is_top_level=not _FUNCTION.match(code))
    if declaration := _DECLARATION.match(code):
        return f"var{edited[declaration.end() :]}"
    if named := _CLASS.match(code):
        # The block keeps the declaration from joining an opening bracket on the next line.
        return f"{{{edited};globalThis.{named[1]} = {named[1]}}}"
    if code[0] == "{" or _FUNCTION.match(code) or not syntax.is_expression(code.removesuffix(";")):
        return edited
    is_kept = ""  # a test of whether a variable holds the value for later statements
    if _ASSIGNMENT.match(code):
        is_kept = ", () => true"
    elif (receiver := _RECEIVER.match(code)) and not is_last:
        is_kept = f", (__value) => __value === {receiver[0]}"
    return f"__shell.value(({edited.removesuffix(';')}){is_kept})"
