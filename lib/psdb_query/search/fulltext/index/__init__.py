"""What a full-text index holds: its mappings, and the conversion of documents to columns."""
