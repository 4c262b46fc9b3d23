"""Stages that read other collections, and their join algorithms."""
