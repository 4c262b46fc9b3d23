"""Case folding applies to literals and ranges, not to named sets. Results are MongoDB 8.3's."""

from __future__ import annotations

import pytest

from psdb_base.errors import MongoError
from psdb_query.regex.engine import compile_regex, quick_search
from unit.query.expression_cases import run

# U+017F (long s) and U+212A (Kelvin sign) fold to ASCII letters.
TEXT = "aAiIkKsS 1_-\u017f\u212a\u0130\u0131\xe9]^ ks"

MATCHED = [
    (r"\W", "i", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"[\W_]", "i", " _-\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"[^\W]", "i", "aAiIkKsS1_ks"),
    (r"[^\W_]", "i", "aAiIkKsS1ks"),
    (r"\w", "i", "aAiIkKsS1_ks"),
    (r"[\w]", "i", "aAiIkKsS1_ks"),
    (r"[^\w]", "i", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"\S", "i", "aAiIkKsS1_-\u017f\u212a\u0130\u0131\xe9]^ks"),
    (r"\D", "i", "aAiIkKsS _-\u017f\u212a\u0130\u0131\xe9]^ ks"),
    ("[[:^alpha:]]", "i", " 1_-\u017f\u212a\u0130\u0131\xe9]^ "),
    ("[[:alpha:]]", "i", "aAiIkKsSks"),
    ("[[:^alnum:]x]", "i", " _-\u017f\u212a\u0130\u0131\xe9]^ "),
    ("[[:upper:]]", "i", "aAiIkKsSks"),
    ("[[:^upper:]]", "i", " 1_-\u017f\u212a\u0130\u0131\xe9]^ "),
    ("[[:lower:]]", "i", "aAiIkKsSks"),
    ("[[:^lower:]]", "i", " 1_-\u017f\u212a\u0130\u0131\xe9]^ "),
    ("[[:^ascii:]]", "i", "\u017f\u212a\u0130\u0131\xe9"),
    ("[[:ascii:]]", "i", "aAiIkKsS 1_-]^ ks"),
    ("[[:^print:]]", "i", "\u017f\u212a\u0130\u0131\xe9"),
    ("[[:^graph:]]", "i", " \u017f\u212a\u0130\u0131\xe9 "),
    ("[[:^word:]]", "i", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    ("[[:^xdigit:]]", "i", "iIkKsS _-\u017f\u212a\u0130\u0131\xe9]^ ks"),
    (r"\b.", "i", "a 1-k"),
    (r"\B.", "i", "AiIkKsS_\u017f\u212a\u0130\u0131\xe9]^ s"),
    (r"[\Wk]", "i", "kK -\u017f\u212a\u0130\u0131\xe9]^ k"),
    (r"[^\Wk]", "i", "aAiIsS1_s"),
    ("[a-z]", "i", "aAiIkKsS\u017f\u212aks"),
    ("[^a-z]", "i", " 1_-\u0130\u0131\xe9]^ "),
    (r"[\w-]", "i", "aAiIkKsS1_-ks"),
    (r"[\w.-]+", "i", "aAiIkKsS1_-ks"),
    (r"[\W\d]+", "i", " 1-\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"(?i)\W", "i", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"(?i)\W", "", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"(?i:[\W])", "i", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    (r"(?i:[\W])", "", " -\u017f\u212a\u0130\u0131\xe9]^ "),
    ("(?-i)[[:upper:]]", "i", "AIKS"),
    ("(?-i)[[:upper:]]", "", "AIKS"),
    (r"(?<=\W)k", "i", "\u212ak"),
    (r"(?<=\W)k", "", "k"),
    (r"(?<=[\Wk])s", "i", "s\u017fs"),
    (r"(?<=[\Wk])s", "", "s"),
    (r"\W{2}", "i", "-\u017f\u212a\u0130\u0131\xe9]^"),
    (r"[^\x00-\x7f]", "i", "\u0130\u0131\xe9"),
    (r"[\w^]", "i", "aAiIkKsS1_^ks"),
    (r"[\w\]]", "i", "aAiIkKsS1_]ks"),
    (r"[]\w]", "i", "aAiIkKsS1_]ks"),
    (r"[\s\S]", "i", "aAiIkKsS 1_-\u017f\u212a\u0130\u0131\xe9]^ ks"),
]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(("pattern", "options", "expected"), MATCHED)
def test_matched_characters(pattern: str, options: str, expected: str) -> None:
    matches = run({"$regexFindAll": {"input": TEXT, "regex": pattern, "options": options}})
    assert "".join(match["match"] for match in matches) == expected


def test_plain_patterns_keep_their_fast_path() -> None:
    search, longest = quick_search(r"^\w+$", "i")
    assert longest > 0
    assert search("Ask")


def test_a_repeated_mixed_class_does_not_backtrack_exponentially() -> None:
    assert not compile_regex(r"^[\wa-z]+$", "i").test("a" * 200 + "!")


@pytest.mark.parametrize("options", ["", "i"])
@pytest.mark.parametrize("pattern", [r"[\w-.]", r"[a-\w]"])
def test_a_named_set_cannot_bound_a_range(pattern: str, options: str) -> None:
    with pytest.raises(MongoError) as caught:
        compile_regex(pattern, options)
    assert caught.value.code == 51091
