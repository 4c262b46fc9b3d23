r"""Translation of PCRE syntax for Python's regex engines, and static analysis of patterns.

MongoDB compiles patterns as UTF-8 without Unicode properties: `\d`, `\w`, `\s`, `\b` and the POSIX
classes match only ASCII (unless the pattern begins with `(*UCP)`), while case folding follows
Unicode. Case folding applies only to literal characters and ranges, never to those named sets or to
`\p{...}`. The engines differ in constructs such as `\z`, `\h`, `\Q...\E` and `(?<name>...)`.
`translate` rewrites those and leaves the rest unchanged.
"""

from __future__ import annotations

import re
from typing import Final

from psdb_base.errors import MongoError

_NESTING_MAX: Final = 250
_META: Final = frozenset(".^$*+?()[]{}|\\")

_CLASS_ITEMS: Final[dict[str, str]] = {
    "D": r"\x00-/:-\U0010FFFF",
    "H": (
        r"\x00-\x08\x0A-\x1F\x21-\x9F\xA1-\u167F\u1681-\u180D\u180F-\u1FFF\u200B-\u202E"
        r"\u2030-\u205E\u2060-\u2FFF\u3001-\U0010FFFF"
    ),
    "N": r"\x00-\x09\x0B-\U0010FFFF",
    "S": r"\x00-\x08\x0E-\x1F\x21-\U0010FFFF",
    "V": r"\x00-\x09\x0E-\x84\x86-\u2027\u202A-\U0010FFFF",
    "W": r"\x00-/:-@\[-\^`\{-\U0010FFFF",
    "d": "0-9",
    "h": r"\x09\x20\xA0\u1680\u180E\u2000-\u200A\u202F\u205F\u3000",
    "s": r"\x09-\x0D\x20",
    "v": r"\x0A-\x0D\x85\u2028\u2029",
    "w": "A-Za-z0-9_",
}
"""The character class contents for each escape that denotes a set of characters."""

_POSIX_ITEMS: Final[dict[str, str]] = {
    "alnum": "A-Za-z0-9",
    "alpha": "A-Za-z",
    "ascii": r"\x00-\x7F",
    "blank": r"\x20\x09",
    "cntrl": r"\x00-\x1F\x7F",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": r"\x20-~",
    "punct": r"!-/:-@\[-`\{-~",
    "space": r"\x09-\x0D\x20",
    "upper": "A-Z",
    "word": "A-Za-z0-9_",
    "xdigit": "A-Fa-f0-9",
}

_POSIX_NEGATED: Final[dict[str, str]] = {
    "alnum": r"\x00-/:-@\[-`\{-\U0010FFFF",
    "alpha": r"\x00-@\[-`\{-\U0010FFFF",
    "ascii": r"\x80-\U0010FFFF",
    "blank": r"\x00-\x08\x0A-\x1F\x21-\U0010FFFF",
    "cntrl": r"\x20-\x7E\x80-\U0010FFFF",
    "digit": r"\x00-/:-\U0010FFFF",
    "graph": r"\x00-\x20\x7F-\U0010FFFF",
    "lower": r"\x00-`\{-\U0010FFFF",
    "print": r"\x00-\x1F\x7F-\U0010FFFF",
    "punct": r"\x00-\x200-9A-Za-z\x7F-\U0010FFFF",
    "space": r"\x00-\x08\x0E-\x1F\x21-\U0010FFFF",
    "upper": r"\x00-@\[-\U0010FFFF",
    "word": r"\x00-/:-@\[-\^`\{-\U0010FFFF",
    "xdigit": r"\x00-/:-@G-`g-\U0010FFFF",
}

_PCRE_PROPERTIES: Final = {
    "xan": r"\p{L}\p{N}",
    "xps": r"\p{Z}\x09-\x0D\x85\u180E",
    "xsp": r"\p{Z}\x09-\x0D\x85\u180E",
    "xuc": r"$@`[\P{ASCII}--\p{Cc}]",
    "xwd": r"\p{L}\p{N}_",
}
"""The class contents of the properties that PCRE adds to those of Unicode."""

_POSIX_UNICODE: Final = {
    "alnum": _PCRE_PROPERTIES["xan"],
    "alpha": r"\p{L}",
    "blank": r"\p{Zs}\x09\u180E",
    "cntrl": r"\p{Cc}",
    "digit": r"\p{Nd}",
    "graph": r"\p{L}\p{M}\p{N}\p{P}\p{S}\p{Cf}",
    "lower": r"\p{Ll}",
    "print": r"\p{L}\p{M}\p{N}\p{P}\p{S}\p{Cf}\p{Zs}",
    "punct": r"\p{P}" + _POSIX_ITEMS["punct"],
    "space": _PCRE_PROPERTIES["xps"],
    "upper": r"\p{Lu}",
    "word": _PCRE_PROPERTIES["xwd"],
}
"""The POSIX classes that `(*UCP)` extends."""

_WORD: Final = "A-Za-z0-9_"
WORD_BOUNDARY: Final = f"(?-i:(?<=[{_WORD}])(?![{_WORD}])|(?<![{_WORD}])(?=[{_WORD}]))"
_ASSERTIONS: Final[dict[str, str]] = {
    "B": f"(?-i:(?<=[{_WORD}])(?=[{_WORD}])|(?<![{_WORD}])(?![{_WORD}]))",
    "R": r"(?>\r\n|[\x0A-\x0D\x85\u2028\u2029])",
    "Z": r"(?=\n?\Z)",
    "b": WORD_BOUNDARY,
    "z": r"\Z",
}
"""Replacements for escapes that are valid only outside character classes."""

_CONTROL: Final[dict[str, str]] = {"a": "\x07", "e": "\x1b", "f": "\x0c"}
_PASS_THROUGH: Final = frozenset("AGKXnrtgk")
r"""Escapes outside classes that mean the same in `regex` and PCRE (`\k` is rewritten first)."""

_UNICODE_PASS_THROUGH: Final = frozenset("BDSWbdsw")
_VERBS: Final = re.compile(r"\(\*(UTF8|UTF|UCP|LF|NO_START_OPT|NO_AUTO_POSSESS)\)")
_CONTROL_VERB: Final = re.compile(r"\(\*([A-Z]*)(:[^)]+)?\)")
_COMMIT: Final = r"(?:|(?s:.*+)(*SKIP)(*FAIL))"
"""Backtracking into this skips the remaining start positions."""
_INITIAL: Final = re.compile(r"(?:\w|\[\w+\]|\Z)(?![?*{])")
_HEX: Final = re.compile(r"\{([0-9A-Fa-f]{1,8})\}|([0-9A-Fa-f]{0,2})")
_OCTAL: Final = re.compile(r"\{([0-7]{1,11})\}")
_REFERENCE: Final = re.compile(r"\{(\w+)\}|<(\w+)>|'(\w+)'")
_QUOTED_GROUP: Final = re.compile(r"\(\?'(\w+)'")
_POSIX: Final = re.compile(r"\[:(\^?)([a-z]+):\]")
_RANGE_HYPHEN: Final = re.compile(r"-[^\]]")
_PROPERTY: Final = re.compile(r"\{[^}]*\}|.?", re.DOTALL)
_FLAGS: Final = re.compile(r"\(\?([a-zA-Z]*)(?:-([a-zA-Z]*))?([:)])")


def _invalid_pattern(reason: str) -> MongoError:
    return MongoError(51091, f"Regular expression is invalid: {reason}")


def _check_lookbehind(text: str) -> None:
    """Reject a variable-length lookbehind assertion.

    Each alternative may have a different fixed length. Syntax that Python's `re` cannot parse is
    accepted.
    """
    try:
        for part in _alternatives(text):
            re.compile(f"(?<={part})")
    except re.error as error:
        if "fixed-width" in error.msg:
            raise _invalid_pattern("lookbehind assertion is not fixed length") from None


def _alternatives(text: str) -> list[str]:
    """Split a translated pattern at each `|` outside groups and character classes."""
    parts, depth, start = [], 0, 0
    for token in _GROUPED.finditer(text):
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if token[0] == "|" and not depth:
            parts.append(text[start : token.start()])
            start = token.end()
    return [*parts, text[start:]]


_GROUPED: Final = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|[()|]", re.DOTALL)


class _Translator:
    """A single-pass translator from PCRE to the syntax of `regex`."""

    def __init__(self, pattern: str, *, verbose: bool, caseless: bool) -> None:
        self.text = pattern
        self.offset = 0
        self.out: list[str] = []
        self.verbose = verbose
        self.unicode = False
        self.depth = 0
        # Whether matching ignores case, for the pattern and for each open group.
        self.caseless = [caseless]
        # The named sets of the current character class that must be exempt from case folding.
        self.exact_items: list[str] = []
        self.class_start = 0
        # The text that ends the unreachable rest of an alternative, after `(*ACCEPT)`.
        self.unreachable_end = ""
        # The group depth and the output position of each open lookbehind.
        self.lookbehinds: list[tuple[int, int]] = []

    def run(self) -> str:
        while verb := _VERBS.match(self.text, self.offset):
            self.unicode = self.unicode or verb[1] == "UCP"
            self.offset = verb.end()
        while self.offset < len(self.text):
            self.step()
        return "".join(self.out) + self.unreachable_end

    def step(self) -> None:
        letter = self.text[self.offset]
        if letter == "\\":
            self.escape()
        elif letter == "[":
            self.character_class()
        elif letter == "(" and (verb := _CONTROL_VERB.match(self.text, self.offset)):
            self.offset = verb.end()
            self.out.append(self.control_verb(verb[1], verb[2]))
        elif letter == "(":
            self.group()
        elif letter == "#" and self.verbose:
            end = self.text.find("\n", self.offset)
            self.offset = len(self.text) if end < 0 else end + 1
        else:
            if letter == ")":
                if self.lookbehinds and self.lookbehinds[-1][0] == self.depth:
                    _check_lookbehind("".join(self.out[self.lookbehinds.pop()[1] :]))
                self.depth -= 1
                if len(self.caseless) > 1:
                    self.caseless.pop()
            elif letter == "|" and not self.depth:
                letter, self.unreachable_end = self.unreachable_end + letter, ""
            self.offset += 1
            self.out.append(letter)

    def control_verb(self, verb: str, label: str | None) -> str:
        """Translate a backtracking verb into `PRUNE`, `SKIP` and `FAIL`, which `regex` has."""
        if verb == "ACCEPT" and not self.depth:
            self.unreachable_end += ")?"
            return "(?:(*FAIL)"
        if verb == "COMMIT":
            if self.out:
                return _COMMIT
            # PCRE first searches for the initial character, and commits to that position.
            initial = _INITIAL.match(self.text, self.offset)
            if initial is None or "|" in self.text:
                raise _invalid_pattern("PSDB supports a leading (*COMMIT) only before a literal")
            return f"(?={initial[0]}){_COMMIT}"
        if verb == "THEN" and "|" not in self.text:
            return "(*PRUNE)"
        if label and verb in ("", "MARK"):
            return ""
        if label and verb == "SKIP":
            if f"(*{label})" in self.text or f"(*MARK{label})" in self.text:
                raise _invalid_pattern("PSDB does not support (*SKIP) to a mark")
            return ""
        return f"(*{verb})"

    def group(self) -> None:
        self.depth += 1
        if self.depth > _NESTING_MAX:
            raise _invalid_pattern("parentheses are too deeply nested")
        if self.text.startswith("(?#", self.offset):
            end = self.text.find(")", self.offset)
            if end < 0:
                raise _invalid_pattern("missing ) following (?# comment")
            self.depth -= 1
            self.offset = end + 1
            return
        self.enter_flags()
        quoted = _QUOTED_GROUP.match(self.text, self.offset)
        if quoted:
            self.out.append(f"(?<{quoted[1]}>")
            self.offset = quoted.end()
            return
        if self.text.startswith(("(?<=", "(?<!"), self.offset):
            self.out.append(self.text[self.offset : self.offset + 4])
            self.offset += 4
            self.lookbehinds.append((self.depth, len(self.out)))
            return
        self.out.append("(")
        self.offset += 1

    def enter_flags(self) -> None:
        """Track the `i` flag: `(?i:` sets it for a new group, and `(?i)` for the enclosing one."""
        caseless = self.caseless[-1]
        if flags := _FLAGS.match(self.text, self.offset):
            caseless = (caseless or "i" in flags[1]) and "i" not in (flags[2] or "")
            if flags[3] == ")":
                self.caseless[-1] = caseless
        self.caseless.append(caseless)

    def exact(self, text: str) -> str:
        """Exempt part of a pattern from case folding."""
        return f"(?-i:{text})" if self.caseless[-1] else text

    def property(self, letter: str) -> str:
        r"""Read the name that follows `\p` or `\P`, and return the whole escape."""
        name = _PROPERTY.match(self.text, self.offset)
        assert name is not None
        self.offset = name.end()
        if items := _PCRE_PROPERTIES.get(name[0].strip("{^}").lower()):
            return f"[^{items}]" if (letter == "P") != ("^" in name[0]) else f"[{items}]"
        return f"\\{letter}{name[0]}"

    def literal(self, text: str) -> None:
        for letter in text:
            special = letter in _META or letter in " #\n\t-&~" or not letter.isprintable()
            self.out.append(f"\\x{ord(letter):02x}" if special and ord(letter) < 256 else letter)

    def quote(self) -> None:
        end = self.text.find("\\E", self.offset)
        stop = len(self.text) if end < 0 else end
        self.literal(self.text[self.offset : stop])
        self.offset = stop if end < 0 else end + 2

    def escape(self) -> None:
        letter = self.text[self.offset + 1 : self.offset + 2]
        if not letter:
            raise _invalid_pattern("\\ at end of pattern")
        self.offset += 2
        if letter == "Q":
            self.quote()
        elif letter == "E":
            pass
        elif self.unicode and letter in _UNICODE_PASS_THROUGH:
            self.out.append("\\" + letter)
        elif letter in _CLASS_ITEMS:
            items = f"[{_CLASS_ITEMS[letter]}]"
            self.out.append(self.exact(items) if letter in "wW" else items)
        elif letter in _ASSERTIONS:
            self.out.append(self.exact(_ASSERTIONS[letter]))
        elif letter in "pP":
            self.out.append(self.exact(self.property(letter)))
        elif letter == "k":
            self.reference()
        elif letter.isdigit() and letter != "0":
            self.out.append("\\" + letter)
        elif letter in _PASS_THROUGH:
            self.out.append("\\" + letter)
        else:
            self.character(letter)

    def reference(self) -> None:
        found = _REFERENCE.match(self.text, self.offset)
        if not found:
            raise _invalid_pattern(
                "\\k is not followed by a braced, angle-bracketed, or quoted name"
            )
        self.offset = found.end()
        self.out.append(f"(?P={found[1] or found[2] or found[3]})")

    def character(self, letter: str) -> None:
        """Emit the single character that an escape denotes."""
        if letter in _CONTROL:
            self.literal(_CONTROL[letter])
        elif letter == "c":
            control = self.text[self.offset : self.offset + 1]
            if not control:
                raise _invalid_pattern("\\c at end of pattern")
            self.offset += 1
            self.literal(chr(ord(control.upper()) ^ 64))
        elif letter == "x":
            found = _HEX.match(self.text, self.offset)
            digits = (found[1] or found[2]) if found else ""
            self.offset = found.end() if found else self.offset
            self.code_point(int(digits or "0", 16))
        elif letter == "o":
            found = _OCTAL.match(self.text, self.offset)
            if not found:
                raise _invalid_pattern("missing opening brace after \\o")
            self.offset = found.end()
            self.code_point(int(found[1], 8))
        elif letter == "0":
            end = self.offset
            while end < self.offset + 2 and self.text[end : end + 1] in tuple("01234567"):
                end += 1
            digits = self.text[self.offset : end]
            self.offset = end
            self.code_point(int(digits or "0", 8))
        elif letter.isascii() and letter.isalpha():
            raise _invalid_pattern("unrecognized character follows \\")
        else:
            self.out.append(re.escape(letter))

    def code_point(self, number: int) -> None:
        if number > 0x10FFFF or 0xD800 <= number <= 0xDFFF:
            raise _invalid_pattern("character code point value in \\x{} or \\o{} is too large")
        self.out.append(f"\\U{number:08X}" if number > 0xFF else f"\\x{number:02x}")

    def character_class(self) -> None:
        """Translate a class, expanding escapes and escaping the set operators of `regex`."""
        self.offset += 1
        negated = self.text.startswith("^", self.offset)
        self.offset += negated
        start = self.class_start = len(self.out)
        self.exact_items = []
        if self.text.startswith("]", self.offset):
            self.out.append("\\]")
            self.offset += 1
        while True:
            letter = self.text[self.offset : self.offset + 1]
            if not letter:
                raise _invalid_pattern("missing terminating ] for character class")
            self.offset += 1
            if letter == "]":
                break
            self.class_item(letter)
        items, exact_items = "".join(self.out[start:]), "".join(self.exact_items)
        self.out[start:] = [_class_text(items, exact_items, negated=negated)]

    def named_set(self, items: str) -> None:
        """Add a set that case folding would change to the current character class."""
        # Next to a range's hyphen, which PCRE rejects, the set is expanded in place as always, so
        # that the same patterns are valid with and without the `i` flag.
        follows_hyphen = self.out[-1:] == ["-"] and len(self.out) > self.class_start + 1
        in_range = follows_hyphen or _RANGE_HYPHEN.match(self.text, self.offset)
        (self.exact_items if self.caseless[-1] and not in_range else self.out).append(items)

    def class_item(self, letter: str) -> None:
        if letter == "\\":
            self.class_escape()
        elif letter == "[":
            posix = _POSIX.match(self.text, self.offset - 1)
            if not posix:
                self.out.append("\\[")
                return
            items = _POSIX_NEGATED if posix[1] else _POSIX_ITEMS
            if posix[2] not in items:
                raise _invalid_pattern("unknown POSIX class name")
            self.offset = posix.end()
            if self.unicode and posix[2] in _POSIX_UNICODE:
                self.named_set(f"[{posix[1]}{_POSIX_UNICODE[posix[2]]}]")
                return
            ignores_case = self.caseless[-1] and posix[2] in ("lower", "upper")
            self.named_set(items["alpha" if ignores_case else posix[2]])
        elif letter == "-" and self.text[self.offset : self.offset + 1] not in ("-", ""):
            self.out.append("-")
        else:
            self.literal_in_class(letter)

    def literal_in_class(self, letter: str) -> None:
        self.out.append("\\" + letter if letter in "-&~|[#^" else letter)

    def class_escape(self) -> None:
        letter = self.text[self.offset : self.offset + 1]
        if not letter:
            raise _invalid_pattern("\\ at end of pattern")
        self.offset += 1
        if letter == "b":
            self.out.append("\\x08")
        elif letter == "Q":
            self.quote()
        elif letter == "E":
            pass
        elif self.unicode and letter in "dDwWsS":
            self.out.append("\\" + letter)
        elif letter in "wW":
            self.named_set(_CLASS_ITEMS[letter])
        elif letter in _CLASS_ITEMS:
            self.out.append(_CLASS_ITEMS[letter])
        elif letter in "pP":
            self.named_set(self.property(letter))
        elif letter in "nrt":
            self.out.append("\\" + letter)
        elif letter.isdigit():
            self.offset -= 1
            self.character("0")
        else:
            self.character(letter)


def _class_text(items: str, exact_items: str, *, negated: bool) -> str:
    """Build a character class from items that may be case-folded and items that must not be."""
    opening = "[^" if negated else "["
    if not exact_items:
        return f"{opening}{items}]"
    if not items:
        return f"(?-i:{opening}{exact_items}])"
    exact = f"(?-i:[{exact_items}])"
    # The alternatives are disjoint, so repeating the class cannot backtrack exponentially.
    folded = f"(?!{exact}){opening}{items}]"
    return f"(?:{folded})" if negated else f"(?:{exact}|{folded})"


def translate(pattern: str, options: str) -> str:
    """Translate a PCRE pattern for `regex` (V1). Raises Location51091 if PCRE rejects it."""
    return _Translator(pattern, verbose="x" in options, caseless="i" in options).run()


def expansion(pattern: str) -> int:
    """Return the size of a pattern after its counted repetitions are unrolled.

    The engine unrolls them, so `((a{999}){999}){999}` would exhaust memory. Raises Location51091 if
    the size exceeds the limit or a count is too large for PCRE.
    """
    if "{" not in pattern:
        return len(pattern)
    totals, last = [0], 0
    for token in _PARTS.finditer(pattern):
        text = token[0]
        if text == "(":
            totals.append(0)
        elif text == ")" and len(totals) > 1:
            last = totals.pop() + 1
            totals[-1] += last
        elif token[1] is not None:
            times = max(_count(token[1]), _count(token[2] or ""), 1)
            totals[-1] += last * (times - 1)
            last *= times
        elif text not in "*+?|":
            last = 1
            totals[-1] += 1
        if totals[-1] > _EXPANSION_MAX:
            raise _invalid_pattern("regular expression is too large")
    return sum(totals)


_PARTS: Final = re.compile(
    r"\\[gkoPpx]\{[^}]*\}|\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\{(\d*)(?:,(\d*))?\}|.",
    re.DOTALL | re.ASCII,
)
_EXPANSION_MAX: Final = 100_000
_COUNT_MAX: Final = 65_535


def _count(digits: str) -> int:
    if len(digits) > 9 or int(digits or 0) > _COUNT_MAX:
        raise _invalid_pattern("number too big in {} quantifier")
    return int(digits or 0)


def literal_text(pattern: str, options: str) -> str | None:
    """Return the literal text of a pattern without operators, otherwise None."""
    if "i" in options or "x" in options:
        return None
    text, rest = _leading_literal(pattern)
    return text if rest == len(pattern) else None


def prefix_text(pattern: str, options: str) -> tuple[str, bool]:
    """Return the literal prefix of an anchored pattern (`ab` for `^ab.*`), or "" if unknown.

    The second result is whether every string with that prefix matches, which makes an index range
    exact.
    """
    if "i" in options or "m" in options or "x" in options or "|" in pattern:
        return "", False
    start = 1 if pattern.startswith("^") else 2 if pattern.startswith("\\A") else 0
    if not start:
        return "", False
    text, rest = _leading_literal(pattern[start:])
    tail = pattern[start + rest :]
    if tail[:1] in ("*", "?", "{"):
        return text[:-1], False
    if tail[:1] == "+":
        return text, tail == "+"
    return text, tail in ("", ".*")


def _leading_literal(pattern: str) -> tuple[str, int]:
    r"""Return a pattern's leading literal text, including `\Q...\E`, and its end offset."""
    out: list[str] = []
    offset = 0
    while offset < len(pattern):
        letter = pattern[offset]
        if letter == "\\":
            following = pattern[offset + 1 : offset + 2]
            if following == "Q":
                end = pattern.find("\\E", offset + 2)
                stop = len(pattern) if end < 0 else end
                quoted = pattern[offset + 2 : stop]
                after_quote = stop if end < 0 else end + 2
                if not quoted and after_quote < len(pattern):
                    break
                out.append(quoted)
                offset = after_quote
                continue
            if not following or following.isalnum() or following == "_":
                break
            out.append(following)
            offset += 2
        elif letter in _META:
            break
        else:
            out.append(letter)
            offset += 1
    return "".join(out), offset
