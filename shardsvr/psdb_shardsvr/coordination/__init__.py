"""Recoverable coordinators for multi-phase operations that span servers."""
