"""Accumulators: the aggregate functions of `$group`, `$bucket` and `$setWindowFields`."""
