"""Import and export of documents as JSON, delimited text and workbooks.

An import has two phases. `reader.read_input` detects the format, checks the whole input and spools
it as BSON; `loader.load` then writes the documents to a collection. `exporter` is the reverse
direction. Only `commands` parses flags or prints, so other front ends can use the same engine.
"""
