"""The schedule of the monitoring threads, on a simulated clock."""

import pytest

from psdb.dashboard.monitoring.schedule import Step


def next_turn(step, now):
    return now + step.delay(now)


@pytest.mark.parametrize("step", [Step.READ_CATALOG, Step.POLL_SERVERS])
def test_a_change_is_published_well_within_two_seconds(step):
    for changed in (1000 + n / 37 for n in range(100)):
        read = next_turn(step, changed) + 0.1
        assert next_turn(Step.PUBLISH, read) - changed < 1.7


@pytest.mark.parametrize("offset", [-0.016, 0, 0.3])
def test_a_step_runs_once_a_second_if_its_timer_is_early_or_its_work_is_slow(offset):
    assert next_turn(Step.PUBLISH, 1000.5 + offset) == pytest.approx(1001.5)
