"""Lucene as the reference for analyzers, hits and scores.

`python -m support.lucene`, run in `tests`, records Lucene's answers for the sample texts again.
"""

from __future__ import annotations

import gettext
import json
import os
import random
import re
import subprocess
from base64 import b64decode, b64encode
from importlib.util import find_spec
from pathlib import Path

from support.downloads import installed, require
from support.sources import ROOT

VERSION = "9.11.1"
DIRECTORY = ROOT / "tests" / "unit" / "query" / "lucene"
RECORDING = DIRECTORY / "recording.jsonl"
LANGUAGES = {
    "danish": "da", "dutch": "nl", "english": "en", "finnish": "fi", "french": "fr", "german": "de",
    "hungarian": "hu", "italian": "it", "norwegian": "no", "portuguese": "pt", "romanian": "ro",
    "russian": "ru", "spanish": "es", "swedish": "sv", "turkish": "tr",
}  # fmt: skip
STEMMERS = LANGUAGES | {
    "arabic": "ar", "armenian": "hy", "basque": "eu", "catalan": "ca", "irish": "ga",
    "lithuanian": "lt", "porter": "en",
}  # fmt: skip
_PACKAGES = LANGUAGES | {
    "keyword": "core", "simple": "core", "standard": "standard", "whitespace": "core",
}  # fmt: skip
ANALYZERS = [*(f"lucene.{name}" for name in _PACKAGES), *(f"snowball.{name}" for name in STEMMERS)]
"""`snowball.` stands for a custom analyzer with the token filter `snowballStemming`."""

OPERATORS = {
    "any": ("text", {}),
    "all": ("text", {"matchCriteria": "all"}),
    "phrase": ("phrase", {}),
    "slop": ("phrase", {"slop": 2}),
    "fuzzy": ("text", {"fuzzy": {"maxEdits": 1}}),
}


def definition_of(analyzer):
    family, name = analyzer.split(".")
    if family == "lucene":
        return {"mappings": {"dynamic": True}, "analyzer": analyzer}
    filters = [{"type": "lowercase"}, {"type": "snowballStemming", "stemmerName": name}]
    custom = {"name": "stems", "tokenizer": {"type": "standard"}, "tokenFilters": filters}
    return {"mappings": {"dynamic": True}, "analyzer": "stems", "analyzers": [custom]}


def language_of(analyzer):
    """Return the code of an analyzer's language, or None if it is for all languages."""
    return STEMMERS.get(analyzer.split(".")[1])


def sample_texts(analyzer):
    """Return sentences that were written for these tests."""
    texts = json.loads((DIRECTORY / "texts.json").read_text(encoding="utf-8"))
    code = language_of(analyzer)
    return texts[code] if code else texts["any"]


def translated_texts(analyzer, count):
    """Return messages from the translations of Django and of the installed programs."""
    code = language_of(analyzer)
    roots = [Path(find_spec("django").origin).parent, Path("/usr/share/locale")]
    texts = set()
    for folder in [{"no": "nb", "en": "de"}.get(code, code)] if code else ["de", "ja", "ru", "hi"]:
        for path in (path for root in roots for path in root.rglob(f"{folder}/LC_MESSAGES/*.mo")):
            try:
                with path.open("rb") as file:
                    catalog = gettext.GNUTranslations(file)._catalog
            except ValueError, IndexError:  # a malformed header
                continue
            texts.update(catalog if code == "en" else catalog.values())
    usable = sorted(text for text in texts if type(text) is str and 0 < len(text) < 2000)
    return random.Random(1).sample(usable, min(count, len(usable)))


def recombined_texts(texts, count):
    """Return texts of invented words, which reach the rules of a stemmer that real ones miss."""
    rng = random.Random(1)
    words = sorted({word for text in texts for word in text.lower().split() if word.isalpha()})

    def word():
        head, tail = rng.choices(words, k=2)
        return head[: rng.randint(0, 6)] + tail[-rng.randint(1, 10) :]

    return [" ".join(word() for _ in range(10)) for _ in range(count)]


def queries_for(texts, count):
    """Return the kinds and texts of queries that consist of nearby words of the texts."""
    rng, queries = random.Random(1), []
    sentences = [words for text in texts if len(words := text.split()) > 1]
    for number in range(count):
        kind, words = list(OPERATORS)[number % len(OPERATORS)], rng.choice(sentences)
        start = rng.randrange(len(words) - 1)
        chosen = words[start : start + 3]
        if kind == "slop":
            chosen = rng.sample(chosen, 2)
        elif kind == "fuzzy":
            # One word, because Lucene merges the expansions that several words have in common.
            chosen = re.findall(r"\w+", " ".join(chosen))[:1]
        queries.append([kind, " ".join(chosen)])
    return queries


def _class_path():
    maven = require("mvn")

    def jar(name):
        artifact = f"-Dartifact=org.apache.lucene:{name}:{VERSION}"
        copy = [maven, "--quiet", "dependency:copy", artifact]
        directory = installed(f"{name}-{VERSION}", lambda to: [*copy, f"-DoutputDirectory={to}"])
        return str(directory / f"{name}-{VERSION}.jar")

    return os.pathsep.join(map(jar, ("lucene-core", "lucene-analysis-common")))


def _selection(analyzer):
    family, name = analyzer.split(".")
    if family == "snowball":
        return "snowball", name.title()
    return "analyzer", f"org.apache.lucene.analysis.{_PACKAGES[name]}.{name.title()}Analyzer"


def ask_lucene(cases):
    """Add Lucene's `stopWords`, `tokens` and `hits` to each `{analyzer, texts, queries}`."""

    def has_stop_words(case):
        return case["analyzer"].removeprefix("lucene.") in LANGUAGES

    def decoded(text):
        return b64decode(text).decode()

    requests = []
    for case in cases:
        requests += [_selection(case["analyzer"]), *[("stopWords", "")] * has_stop_words(case)]
        requests += [*(("text", text) for text in case["texts"]), *case["queries"]]
    lines = "".join(f"{kind}\t{b64encode(text.encode()).decode()}\n" for kind, text in requests)
    command = [require("java"), "-cp", _class_path(), DIRECTORY / "Reference.java"]
    done = subprocess.run(command, input=lines, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    answers = ([item.split(":") for item in line.split()] for line in done.stdout.splitlines())
    for case in cases:
        next(answers)
        stop_words = next(answers) if has_stop_words(case) else []
        case["stopWords"] = sorted(decoded(word) for (word,) in stop_words)
        case["tokens"] = [
            [[decoded(term), int(at)] for term, at in next(answers)] for _ in case["texts"]
        ]
        case["hits"] = [
            [[int(doc), float(score)] for doc, score in next(answers)] for _ in case["queries"]
        ]
    return cases


def recorded_cases():
    cases = map(json.loads, RECORDING.read_text(encoding="utf-8").splitlines())
    return {case["analyzer"]: case | {"texts": sample_texts(case["analyzer"])} for case in cases}


def record():
    cases = [
        {
            "analyzer": name,
            "texts": (texts := sample_texts(name)),
            "queries": queries_for(texts, 10),
        }
        for name in ANALYZERS
    ]
    with RECORDING.open("w", encoding="utf-8") as file:
        for case in ask_lucene(cases):
            del case["texts"]
            print(json.dumps(case, ensure_ascii=False, separators=(",", ":")), file=file)


if __name__ == "__main__":
    record()
