"""Cluster-wide DDL operations, each run by a recoverable coordinator."""
