"""Import and export of documents as JSON, delimited text, workbooks and Parquet.

An import has two phases. `importing.reader` detects the format, checks the whole input and spools
it as BSON; `importing.loader` then writes the documents to a collection. `exporting` is the reverse
direction. Only `commands` parses flags or prints, so other front ends can use the same engine.
"""
