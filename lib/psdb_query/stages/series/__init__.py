"""Stages over sorted partitions: window functions and the filling of gaps."""
