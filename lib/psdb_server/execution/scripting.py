"""JavaScript execution for one operation: `$where`, `$function`, `$accumulator` and `mapReduce`.

Scripts run in a separate process (`psdb_world.ports.ScriptHost`). Any evaluation that may call a
script is passed whole to `Scripts.run`, which executes it on a worker thread so that the event loop
stays free. `maxTimeMS`, `killOp` and a client disconnect kill the script process.

An evaluation in the middle of a write cannot leave the event loop, so each of its calls must finish
within `HERE_SECONDS`. Updates avoid this by being evaluated before the write starts.

A request to the script process costs far more than a simple call, so `Scripts.each` gathers the
calls of many evaluations into one request.

`$where` and `mapReduce` can call the functions in their database's `system.js`, and `$function` and
`$accumulator` cannot. One engine has one global scope, so it refuses to serve both, as in MongoDB.

Invariant: work passed to `run` reads only immutable state, such as stored documents.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable, Sequence
from contextvars import copy_context
from functools import partial
from typing import Any, Final

import orjson
from bson.code import Code as JavaScript

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.scheduling.pausing import CHECK
from psdb_query.context import GATHER_CALLS, Env
from psdb_query.describe import text_of
from psdb_query.scripts.values import check_result_size, from_script, function_result, to_script
from psdb_query.scripts.where_paths import Selection, selected, selection_of
from psdb_server.dispatch.operations import Operation
from psdb_world.futures import retrieve_error, shield
from psdb_world.ports import ScriptHost, ScriptSlot

type _Call = tuple[str, str, bytes]
"""The kind of a call, the function's source, and `this` and the arguments as JSON."""

CALL_SECONDS: Final = 60.0
"""MongoDB's `internalQueryJavaScriptFnTimeoutMillis`."""
HERE_SECONDS: Final = 1.0
_KILL_SECONDS: Final = 0.1
"""The interval between attempts to kill a script process."""
_GATHERED_ROUNDS: Final = 3
"""The calls of each evaluation that `each` gathers. Each round repeats the evaluation so far."""
_GATHERED_BYTES: Final = 1024 * 1024
"""The size of a request at which it takes no further calls."""
HEAP_BYTES: Final = 128 * 1024 * 1024
_ESCAPES: Final = re.compile(r"\\(?:(ud[89a-f][0-9a-f]{2})|.)")


class _DeferredError(Exception):
    """Suspends an evaluation in `Scripts.each`. Its arguments are the call that it needs."""


class Scripts:
    """The script engine of one operation and of the cursor that it opens.

    Attributes:
        used: A script has been compiled, so evaluation should go through `run`.
        may_be_slow: A script or a loop over an array has been compiled.
        draws_numbers: `$rand` or `$sampleRate` has been compiled.
        read_stored: Returns the documents of `system.js`.
    """

    read_stored: Callable[[], list[Document]] = list
    _variables: Document | None = None
    _stored: list[tuple[str, Any]] | None = None

    def __init__(self, host: Callable[[], ScriptHost]) -> None:
        self._make_host = host
        self._host: ScriptHost | None = None
        self._session = 0
        self._slot: ScriptSlot | None = None
        self._replayed: list[tuple[_Call, Any]] = []
        self._defers = False
        self._may_gather: Callable[[], bool] = lambda: True
        self.used = self.may_be_slow = self.draws_numbers = False

    def load_stored(self, documents: list[Document]) -> None:
        """Define a global variable for each document of `system.js`."""
        self._variables = dict(map(_stored_variable, documents))
        self._stored = [(name, to_script(value)) for name, value in self._variables.items()]

    def selection_of(self, source: str) -> Selection:
        """Return the fields that a script, or a stored function that it calls, may read."""
        return selection_of(source, self._variables)

    def compile_where(self, source: str) -> Callable[[Document, Env], bool]:
        """Compile `$where`: an expression, a function body, or a function that reads `this`."""
        self.used = self.may_be_slow = True
        if self._stored is None:
            self.load_stored(self.read_stored())
        selection = self.selection_of(source)

        def match(document: Document, _env: Env) -> bool:
            answer: bool = self._call_once(
                "where", source, [to_script(selected(document, selection)), []]
            )
            return answer

        return match

    def compile_function(self, source: str) -> Callable[[list[Any]], Any]:
        """Compile a function of positional arguments."""
        self.used = self.may_be_slow = True

        def call(arguments: list[Any]) -> Any:
            result = self._call_once("fn", source, [None, to_script(arguments)])
            return check_result_size(function_result(result, arguments))

        return call

    def compile_fold(self, source: str) -> Callable[[Any, list[list[Any]]], Any]:
        """Compile a function that takes a state, and is called once for each list of arguments."""
        self.used = self.may_be_slow = True

        def fold(state: Any, calls: list[list[Any]]) -> Any:
            result = self._call_once("fold", source, [None, to_script([state, calls])])
            return check_result_size(function_result(result, [state, *calls[-1]]), is_state=True)

        return fold

    def each[Item, T](self, evaluate: Callable[[Item], T], items: Sequence[Item]) -> list[T]:
        """Return `list(map(evaluate, items))`, with few requests to the script process.

        An evaluation is abandoned at its first call without an answer, and is repeated when the
        calls of all evaluations have been answered. It must therefore have no side effects, and no
        random numbers: drawing again after only one of the outcomes would favor the other.
        """
        if len(items) > 1 and not self.draws_numbers and self._may_gather():
            try:
                return self._each_in_rounds(evaluate, items)
            except MongoError as error:
                if is_interruption(error) or error.code == Code.INTERRUPTED:
                    raise
            finally:
                self._replayed, self._defers = [], False
        return list(map(evaluate, items))  # after an error, this raises that of the first item

    def _each_in_rounds[Item, T](
        self, evaluate: Callable[[Item], T], items: Sequence[Item]
    ) -> list[T]:
        results: list[Any] = [None] * len(items)
        answers: dict[int, list[tuple[_Call, Any]]] = {at: [] for at in range(len(items))}
        rounds = 0
        while answers:
            self._defers, rounds = rounds < _GATHERED_ROUNDS, rounds + 1
            waiting: list[tuple[int, _Call]] = []
            size = 0
            for at in list(answers):
                self._replayed = answers[at][::-1]
                try:
                    results[at] = evaluate(items[at])
                    del answers[at]
                except _DeferredError as deferred:
                    waiting.append((at, deferred.args))
                    size += len(deferred.args[2])
                if size > _GATHERED_BYTES:
                    self._answer(waiting, answers)
                    waiting, size = [], 0
            self._answer(waiting, answers)
        return results

    def _answer(
        self, waiting: list[tuple[int, _Call]], answers: dict[int, list[tuple[_Call, Any]]]
    ) -> None:
        """Make the calls that evaluations are waiting for, and add their answers."""
        by_function: dict[tuple[str, str], list[tuple[int, _Call]]] = {}
        for pair in waiting:
            by_function.setdefault(pair[1][:2], []).append(pair)
        for (kind, source), pairs in by_function.items():
            found = self._call(kind, source, [orjson.Fragment(call[2]) for _, call in pairs])
            for (at, call), answer in zip(pairs, found, strict=True):
                answers[at].append((call, answer))

    def _call_once(self, kind: str, source: str, invocation: list[Any]) -> Any:
        if kind != "where" and self._stored is not None:
            raise MongoError(
                4649200,
                "A single operation cannot use both JavaScript aggregation expressions and $where.",
            )
        call = kind, source, orjson.dumps(invocation)
        if self._replayed:
            earlier, answer = self._replayed.pop()
            if earlier == call:  # `$currentDate` can make it differ
                return answer
        elif self._defers:
            raise _DeferredError(*call)
        return self._call(kind, source, [orjson.Fragment(call[2])])[0]

    def call_many(
        self, source: str, calls: list[list[Any]], scope: Document | None = None
    ) -> list[Any]:
        """Call a function once for each list of arguments."""
        bound = None if scope is None else to_script(scope)
        invocations = [[None, to_script(arguments)] for arguments in calls]
        return [from_script(result) for result in self._call("fn", source, invocations, bound)]

    def map_many(
        self, source: str, documents: list[Document], scope: Document | None = None
    ) -> list[tuple[Any, Any]]:
        """Run a map function over documents and return the emitted pairs."""
        bound = None if scope is None else to_script(scope)
        invocations: list[list[Any]] = [[to_script(document), []] for document in documents]
        return [
            (from_script(key), from_script(value))
            for emitted in self._call("map", source, invocations, bound)
            for key, value in emitted
        ]

    async def run[T](self, op: Operation, work: Callable[[], T]) -> T:
        """Run an evaluation on a worker thread. Raises the errors of `Operation.check`."""
        host = self._open()
        slot = await host.acquire()
        self._slot = slot
        self._may_gather = partial(op.optimizations.attempts, "gatheredCalls")
        op.off_loop = True
        context = copy_context()
        context.run(CHECK.set, op.on_steps)
        context.run(GATHER_CALLS.set, self.each)
        done = asyncio.ensure_future(slot.submit(partial(context.run, work)))
        try:
            return await op.watch(done)
        finally:
            if done.done():
                self._release(host, slot, done)
            else:  # stop the work even if this task is cancelled again
                await shield(self._end(host, slot, done))
            op.off_loop = False
            del done  # avoid a reference cycle through the exception's traceback

    async def _end(self, host: ScriptHost, slot: ScriptSlot, done: asyncio.Future[Any]) -> None:
        """Kill the running script and release its slot."""
        ended = asyncio.Event()
        done.add_done_callback(lambda _: ended.set())
        while not done.done():  # repeat: a process that is still starting cannot be killed
            slot.kill()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_KILL_SECONDS):
                    await ended.wait()
        self._release(host, slot, done)

    def _release(self, host: ScriptHost, slot: ScriptSlot, done: asyncio.Future[Any]) -> None:
        retrieve_error(done)
        self._slot = None
        host.release(slot)

    def _open(self) -> ScriptHost:
        if self._host is None:
            self._host = self._make_host()
            self._session = self._host.session()
        return self._host

    def _call(self, kind: str, source: str, calls: list[Any], scope: Any = None) -> list[Any]:
        """Call the script process. Raises JSInterpreterFailure (139) if the script throws."""
        results = self._request(kind, source, calls, scope)
        count = 1
        while len(results) < len(calls):  # the calls are slow, so the process has stopped early
            more = self._request(kind, source, calls[len(results) :][: 2 * count], scope)
            results, count = results + more, len(more)
        return results

    def _request(self, kind: str, source: str, calls: list[Any], scope: Any) -> list[Any]:
        slot, seconds = self._slot, CALL_SECONDS
        if slot is None:
            slot, seconds = self._open().here(), HERE_SECONDS
            if slot is None:
                raise interrupted("all script engines are busy with other operations")
        request = {"k": kind, "f": source, "g": self._stored, "s": scope, "a": calls}
        text = orjson.dumps(request).decode()
        try:
            answer = slot.call(self._session, text, seconds, HEAP_BYTES)
        except TimeoutError:
            raise interrupted(f"a call took more than {seconds:g} s") from None
        except OSError as error:
            raise MongoError(Code.JS_INTERPRETER_FAILURE, str(error)) from None
        if answer.startswith("!"):
            raise MongoError(Code.JS_INTERPRETER_FAILURE, answer[1:])
        parsed = orjson.loads(_well_formed(answer))
        if "e" in parsed:
            raise MongoError(parsed.get("c", Code.JS_INTERPRETER_FAILURE), parsed["e"])
        results: list[Any] = parsed["r"]
        return results


def _well_formed(text: str) -> str:
    """Replace the lone surrogates in `JSON.stringify`'s output, which escapes no others."""
    if "\\ud" not in text:
        return text
    return _ESCAPES.sub(lambda found: "\ufffd" if found[1] else found[0], text)


def interrupted(reason: str) -> MongoError:
    """Return Interrupted (11601), which MongoDB uses for scripts and drivers do not retry."""
    return MongoError(Code.INTERRUPTED, f"JavaScript execution interrupted: {reason}")


def _stored_variable(document: Document) -> tuple[str, Any]:
    """Return the name and the value that a document of `system.js` defines."""
    if type(name := document["_id"]) is not str:
        raise MongoError(10209, f"name has to be a string: _id: {text_of(name)}")
    if "value" not in document:
        raise MongoError(10210, "value has to be set")
    if type(value := document["value"]) is JavaScript and value.scope is not None:
        raise MongoError(
            4546000,
            "BSON type 'CodeWithScope' not supported in system.js scripts. As an alternative use "
            f"'Code'. Script _id value: '{name}'",
        )
    return name, value
