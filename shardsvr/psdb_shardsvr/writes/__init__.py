"""Execution of insert, update and delete statements, with validation and retryable writes."""
