"""Document validation: the `validator` option of a collection (manual: "Schema Validation")."""

from __future__ import annotations

from collections.abc import Callable
from weakref import WeakKeyDictionary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.mongodb_versions import Version
from psdb_base.scheduling.pausing import pausable
from psdb_query.context import CompileContext, Env
from psdb_query.filters import Filter, compile_filter
from psdb_query.stored_definitions import upgraded
from psdb_store.records.collection import Collection
from psdb_world.log import Logger


@pausable
def complies(validator: Filter, document: Document, env: Env) -> bool:
    """Return whether a document passes a validator. It does not if an expression fails on it."""
    try:
        return validator.matches(document, env)
    except MongoError as error:
        if is_interruption(error):
            raise
        return False


class Validators:
    """A cache of compiled validators, each valid until its collection's options change."""

    def __init__(self, log: Logger, new_env: Callable[[], Env], version: Version) -> None:
        self._version = version
        self._new_env = new_env
        self.log = log.bind(component="STORAGE")
        self._compiled: WeakKeyDictionary[Collection, tuple[Document, Filter]] = WeakKeyDictionary()

    def filter_of(self, collection: Collection) -> Filter | None:
        """Return the collection's compiled validator, or None."""
        spec = collection.options.get("validator")
        if not spec:
            return None
        known = self._compiled.get(collection)
        if known is None or known[0] is not spec:
            context = CompileContext(collation=collection.collation, version=self._version)
            known = (spec, compile_filter(upgraded(spec), context))
            self._compiled[collection] = known
        return known[1]

    @pausable
    def check(
        self, collection: Collection, document: Document, env: Env | None, old: Document | None
    ) -> None:
        """Raise DocumentValidationFailure (121) if a document fails the collection's validator.

        `old` is the document before an update. At level `moderate`, a document that was already
        invalid may stay invalid.
        """
        options = collection.options
        level = options.get("validationLevel", "strict")
        validator = None if level == "off" else self.filter_of(collection)
        if validator is None:
            return
        env = env or (self._new_env() if validator.has_expression else {})
        if complies(validator, document, env):
            return
        if level == "moderate" and old is not None and not complies(validator, old, env):
            return
        action = options.get("validationAction", "error")
        if action != "error":
            # The document is omitted, because the server log must not contain user data.
            self.log.warning(
                20294, "Document would fail validation", namespace=collection.ns, action=action
            )
        if action == "warn":
            return
        raise MongoError(
            Code.DOCUMENT_VALIDATION_FAILURE,
            "Document failed validation",
            extra={"errInfo": validator.explain_failure(document, env)},
        )
