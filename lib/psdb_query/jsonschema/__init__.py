"""`$jsonSchema`: a validator for MongoDB's dialect of JSON Schema draft 4.

`schema.parse_schema` returns a `Schema`, which validates values and explains its failures.
"""
