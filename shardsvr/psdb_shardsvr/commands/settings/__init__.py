"""Commands that change cluster parameters, query settings and the plan cache."""
