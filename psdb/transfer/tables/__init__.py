"""Tables: the header, the mapping of columns to fields, and the formats CSV and TSV."""
