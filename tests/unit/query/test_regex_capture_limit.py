"""The captures of `$regexFindAll` count toward its memory limit."""

import pytest

from psdb_base.errors import MongoError
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.text import regex_ops


def test_captures_count_toward_the_limit(monkeypatch):
    monkeypatch.setattr(regex_ops, "_RESULT_BYTES_MAX", 2000)
    spec = {"$regexFindAll": {"input": "wwww", "regex": "$pattern"}}
    evaluate = compile_expression(spec, DEFAULT_CONTEXT).evaluate
    assert len(evaluate({"pattern": "w"}, {})) == 4
    with pytest.raises(MongoError, match="64MB"):
        evaluate({"pattern": "w" + "(x)?" * 40}, {})
