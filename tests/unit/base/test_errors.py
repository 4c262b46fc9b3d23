"""MongoError."""

from __future__ import annotations

import pytest

from psdb_base.errors import Code, MongoError, error_context


class OneKindError(MongoError):
    """A subclass of MongoError."""


def test_a_shared_error_gets_a_separate_context_for_each_caller() -> None:
    shared = OneKindError(Code.BAD_VALUE, "it is so", labels=("L",), extra={"more": 1})
    messages = []
    for context in ("one", "other"):
        with pytest.raises(OneKindError) as caught, error_context(context):
            raise shared
        error = caught.value
        messages.append(error.message)
        assert (error.code, error.labels, error.extra) == (2, ("L",), {"more": 1})
        assert str(error) == f"BadValue (2): {error.message}"
        assert error.args == (error.message,)
    assert messages == ["one :: caused by :: it is so", "other :: caused by :: it is so"]
    assert shared.message == "it is so"
