"""NumPy loads without starting threads or changing the environment."""

import os
import platform
import subprocess
import sys

import pytest

from support.downloads import require
from support.processes import needs_process_table

pytestmark = pytest.mark.long

PROGRAM = """
import os, psutil
from psdb_base.numpy_import import np
np.ones((300, 300)) @ np.ones((300, 300))
print(psutil.Process().num_threads(), os.environ["OPENBLAS_NUM_THREADS"])
"""


@pytest.mark.skipif(sys.platform != "linux", reason="other platforms may not use OpenBLAS")
@needs_process_table
def test_numpy_uses_one_thread_whatever_the_environment_says():
    environment = {**os.environ, "OPENBLAS_NUM_THREADS": "4"}
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=environment, text=True)
    assert output.split() == ["1", "4"]


CONCURRENT_PROGRAM = """
import asyncio, os, sys
from psdb_base.numpy_support import has_numpy
from psdb_base.scheduling.pausing import Pause, hosted, pausable

@pausable
async def request():
    return has_numpy()

async def main():
    Pause.submit = lambda _thread, work: asyncio.to_thread(work)
    paused = [asyncio.create_task(hosted(request())) for _ in range(2)]
    await asyncio.sleep(0)
    print(Pause.count, has_numpy(), *await asyncio.gather(*paused), "MKL_NUM_THREADS" in os.environ)

asyncio.run(main())
"""


def test_requests_pause_for_the_import_unless_they_cannot():
    environment = {name: value for name, value in os.environ.items() if name != "MKL_NUM_THREADS"}
    command = [sys.executable, "-c", CONCURRENT_PROGRAM]
    output = subprocess.check_output(command, env=environment, text=True)
    assert output.split() == ["2", "True", "True", "True", "False"]


@pytest.mark.external
@pytest.mark.skipif(platform.machine() != "x86_64", reason="emulates this machine's interpreter")
@pytest.mark.parametrize(
    ("cpu", "is_old"), [("kvm64", True), ("core2duo", True), ("Nehalem", False)]
)
def test_only_an_old_cpu_needs_a_trial_import(cpu, is_old):
    program = "from psdb_base.numpy_support import _may_be_old_cpu; print(_may_be_old_cpu())"
    command = [require("qemu-x86_64"), "-cpu", cpu, sys.executable, "-c", program]
    assert subprocess.check_output(command, text=True).strip() == str(is_old)
