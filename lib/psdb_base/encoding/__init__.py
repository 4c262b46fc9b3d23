"""Encodings of documents: BSON and Extended JSON."""
