"""Stages that combine many documents into one."""
