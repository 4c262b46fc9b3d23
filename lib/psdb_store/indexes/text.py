"""Key generation for text indexes: one entry per term of a document.

A key consists of the components of the fields before the text fields, the term, its score (a
double), and the components of the fields after them. A document with no terms has no entries.
"""

from __future__ import annotations

from itertools import product
from operator import add
from typing import Final

from psdb_base.documents import order
from psdb_base.documents.order import Collation
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import chunks, declare_pure
from psdb_query.text.languages import find_language
from psdb_query.text.scoring import TextFields
from psdb_store.indexes.keys import KeyMaker, MultikeyPaths, make_plain, sign_of

declare_pure(__name__)

TERM: Final = "_fts"
_TERMS_MAX: Final = 400_000
_TOO_MANY_TERMS: Final = 16732


def fields_of_text(spec: Document) -> TextFields:
    """Return the weights and language settings of a text index specification."""
    language = find_language(spec["default_language"], int(spec["textIndexVersion"]))
    assert language is not None
    weights = {name: float(str(weight)) for name, weight in spec["weights"].items()}
    return TextFields(weights, language, spec["language_override"])


def make_text(spec: Document, collation: Collation | None) -> KeyMaker:  # noqa: ARG001
    """Return the key generator of a text index."""
    fields = fields_of_text(spec)
    names = list(spec["key"])
    at = names.index(TERM)
    leading = [_plain(spec, name) for name in names[:at]]
    trailing = [_plain(spec, name) for name in names[at + 2 :]]

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        scores = fields.scores(doc)
        if not scores:
            return [], None
        if len(scores) > _TERMS_MAX:
            raise MongoError(
                _TOO_MANY_TERMS,
                "too many unique keys for a single document to have a text index, max = "
                f"{_TERMS_MAX}",
            )
        words = [
            entry
            for names in chunks(scores, 2)
            for entry in map(add, order.keys(names), order.keys([*map(scores.get, names)]))
        ]
        before = [maker(doc) for maker in leading]
        after = [maker(doc) for maker in trailing]
        masks = [found[1][0] if found[1] else 0 for found in before]
        masks += [0, 0, *(found[1][0] if found[1] else 0 for found in after)]
        parts = [*(found[0] for found in before), words, *(found[0] for found in after)]
        result = list(map(b"".join, product(*parts))) if before or after else words
        return result, (tuple(masks) if len(result) > 1 or any(masks) else None)

    return keys


def _plain(spec: Document, name: str) -> KeyMaker:
    return make_plain({name: sign_of(spec["key"][name])}, None, sparse=False)
