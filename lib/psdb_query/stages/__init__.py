"""Aggregation pipeline stages, which are compiled once and run over batches of documents.

`model` defines the base classes, `table` lists every stage with its properties and module, and
`ports` declares the services that stages need from the server.
"""
