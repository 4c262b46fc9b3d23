"""The process that runs the shell's JavaScript; see `engine`. It imports nothing from PSDB."""

from __future__ import annotations

import os
import signal
import sys
import threading
from pathlib import Path
from queue import SimpleQueue

_STACK_BYTES = 24 * 1024 * 1024
_LOADER = """{
  const { exchange, readModule, runJob } = globalThis;
  for (const name of ["exchange", "readModule", "runJob"]) delete globalThis[name];
  const modules = {};
  // Modules receive the built-in functions as parameters, because a script may reuse their names.
  const names = Object.getOwnPropertyNames(globalThis).filter((name) => name !== "eval");
  const values = names.map((name) => globalThis[name]);
  const compile = Function.bind(null, "exports", "require", "native", ...names);
  const require = (name) => {
    if (!modules[name]) {
      const body = compile(`"use strict";${readModule(name)}`);
      body(modules[name] = {}, require, { exchange, runJob }, ...values);
    }
    return modules[name];
  };
  require("main");
}"""


def _read_module(name: str) -> str:
    return (Path(__file__).with_name("api") / f"{name}.js").read_text(encoding="utf-8")


def _run(messages: SimpleQueue[str]) -> None:
    import quickjs

    def exchange(line: str) -> str:
        sys.stdout.write(f"{line}\n")
        sys.stdout.flush()
        return messages.get()

    context = quickjs.Context()
    context.set_max_stack_size(_STACK_BYTES)
    context.add_callable("exchange", exchange)
    context.add_callable("readModule", _read_module)
    context.add_callable("runJob", context.execute_pending_job)
    try:
        context.eval(_LOADER)
    except quickjs.JSException as error:
        sys.stderr.write(f"{error}\n")
    finally:
        os._exit(1)


def _main() -> None:
    """Read on this thread, so that even an endless loop ends with the shell's process."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    sys.path.append(sys.argv[1])  # the directory in which the shell found QuickJS
    messages: SimpleQueue[str] = SimpleQueue()
    threading.stack_size(2 * _STACK_BYTES)
    threading.Thread(target=_run, args=(messages,), daemon=True).start()
    for line in sys.stdin:
        messages.put(line.rstrip())
    os._exit(0)


if __name__ == "__main__":
    _main()
