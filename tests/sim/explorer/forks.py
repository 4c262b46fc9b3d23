"""Copies of a prepared process, so that a case does not pay for starting its cluster."""

from __future__ import annotations

import gc
import os
import traceback
from functools import partial
from multiprocessing import Pipe
from multiprocessing.connection import wait


class ChildFailed(Exception):
    """A forked process raised an exception, whose traceback is the message."""


def in_fork(function, *arguments):
    """Return the result of a call in a copy of this process, which leaves this one unchanged."""
    pid, pipe = _fork(lambda pipe: _answer(pipe, function, *arguments))
    try:
        return _result(pipe)
    finally:
        pipe.close()
        os.waitpid(pid, 0)


def in_parallel(generate, items, jobs):
    """Divide `items` among processes, and yield what `generate` yields for each one's part."""

    def work(part, pipe):
        gc.enable()  # unlike a case, a worker lives long
        for result in generate(part):
            pipe.send(result)
        pipe.send(None)

    parts = [items[number::jobs] for number in range(min(jobs, len(items)))]
    workers = {pipe: pid for pid, pipe in (_fork(partial(work, part)) for part in parts)}
    while workers:
        for pipe in wait(list(workers)):
            if (result := pipe.recv()) is None:
                os.waitpid(workers.pop(pipe), 0)
            else:
                yield result


class Template:
    """A process that prepares a state once, and runs each call on a copy of that state."""

    def __init__(self, prepare, *arguments):
        def serve(pipe):
            state = prepare(*arguments)
            for function, rest in iter(pipe.recv, None):
                _answer(pipe, in_fork, function, state, *rest)

        self._pid, self._pipe = _fork(serve)

    def call(self, function, *arguments):
        """Return `function(state, *arguments)`."""
        self._pipe.send((function, arguments))
        return _result(self._pipe)

    def close(self):
        self._pipe.send(None)
        self._pipe.close()
        os.waitpid(self._pid, 0)


def _fork(work):
    near, far = Pipe()
    if pid := os.fork():
        far.close()
        return pid, near
    try:
        near.close()
        gc.disable()  # a collection would copy every page, and run the code of dead machines
        work(far)
    except EOFError, ConnectionError:
        pass  # the parent has ended
    except Exception:
        traceback.print_exc()
    finally:
        os._exit(0)


def _answer(pipe, function, *arguments):
    try:
        result = function(*arguments)
    except Exception:
        result = ChildFailed(traceback.format_exc())
    pipe.send(result)


def _result(pipe):
    result = pipe.recv()
    if isinstance(result, ChildFailed):
        raise result
    return result
