"""`$jsonSchema`: a validator for MongoDB's dialect of JSON Schema draft 4.

`schema.parse_schema` returns a `Schema`, which validates values and explains its failures.
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_query.jsonschema import encryption, schema  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
