"""Runs tests in the legacy shell, and stores their results so that a run can be resumed."""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from jstests.deployment import CONFIG_PORT, PORT, ROUTER_PORTS, Deployment, kill_group
from jstests.suites import ADAPTERS, Script, Suite

_ALWAYS_LEAVES_STATE = re.compile(
    r"(?i)removeShard\b|setDefaultRWConcern|failCommand|activeWindow"
    r"|setFeatureCompatibilityVersion|databases\W*(insert|update)"
)
_FAILURE_LEAVES_STATE = re.compile(r"(?i)failpoint|setParameter|fsync|profil|transaction")
_COMMENT = re.compile(r"(?m)^\s*(//|\*).*")
_WORKLOAD_RUNNER = "jstests/concurrency/fsm_libs/resmoke_runner.js"
_TEST_DATA = {
    "setParameters": {},
    "setParametersMongos": {},
    "enableMajorityReadConcern": True,
    "minPort": 20000,
    "maxPort": 20250,
    "adapters": [
        f"{ADAPTERS}/{name}.js"
        for name in ("commands", "later_changes", "config_chunks", "threads", "tuning")
    ],
    "routers": [f"localhost:{port}" for port in ROUTER_PORTS],
    "configServers": f"config/localhost:{CONFIG_PORT}",
}


@dataclass(frozen=True)
class Runner:
    """Runs tests against the servers in `programs`, and writes results and logs to `out`."""

    programs: Path
    out: Path
    shell: Path
    timeout: float

    def run(self, suite: Suite, scripts: list[Script], *, resume: bool) -> dict[str, set[str]]:
        """Return the tests' paths by their result. `resume` reuses results other than timeouts."""
        (self.out / suite.name).mkdir(parents=True, exist_ok=True)
        stored = self.out / f"{suite.name}.jsonl"
        lines = stored.read_text().splitlines() if resume and stored.exists() else []
        results = {row["test"]: row["result"] for row in map(json.loads, lines)}
        with Deployment(self.programs) as deployment, stored.open("a", buffering=1) as file:
            for script in scripts:
                if results.get(script.path, "timeout") != "timeout":
                    continue
                deployment.provide(script.topology)
                began = time.monotonic()
                result = results[script.path] = self._run_one(suite, script, deployment.directory)
                row = {"test": script.path, "result": result}
                print(json.dumps(row | {"seconds": round(time.monotonic() - began, 1)}), file=file)
                if _may_have_left_state(script, result):
                    deployment.close()
        return {
            result: {script.path for script in scripts if results[script.path] == result}
            for result in ("passed", "failed", "timeout")
        }

    def _run_one(self, suite: Suite, script: Script, directory: Path) -> str:
        data = {**_TEST_DATA, "testName": Path(script.path).stem, **suite.test_data}
        if suite.has_workloads:
            data["fsmWorkloads"] = [script.path]
        setup = (
            f"TestData = {json.dumps(data)}; "
            f"MongoRunner.dataDir = '{directory}'; MongoRunner.dataPath = '{directory}/'; "
            f"TestData.adapters.forEach(path => load(path)); {suite.setup}"
        )
        command = [self.shell, "--quiet", "--norc", "--readMode=commands", f"--port={PORT}"]
        command += ["--enableJavaScriptJIT"] * suite.has_workloads  # their checks are costly
        command += ["--eval", setup, _WORKLOAD_RUNNER if suite.has_workloads else script.path]
        path = os.pathsep.join([str(self.programs), str(self.shell.parent), os.environ["PATH"]])
        name = script.path.removeprefix("jstests/").removesuffix(".js").replace("/", "-")
        with (self.out / suite.name / f"{name}.log").open("w") as log:
            shell = subprocess.Popen(
                command,
                cwd=suite.root,
                env={**os.environ, "PATH": path},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
            )
        try:
            return "failed" if shell.wait(self.timeout) else "passed"
        except subprocess.TimeoutExpired:
            return "timeout"
        finally:
            kill_group(shell)


def _may_have_left_state(script: Script, result: str) -> bool:
    """Return whether a test may have changed something that dropping its databases keeps."""
    code = _COMMENT.sub("", script.source)
    if result == "timeout" or _ALWAYS_LEAVES_STATE.search(code):
        return True
    return result == "failed" and bool(_FAILURE_LEAVES_STATE.search(code))
