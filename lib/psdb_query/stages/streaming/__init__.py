"""Stages that select or reshape documents as they pass."""
