"""The suite's time limit for one step."""

import sys
import time

import pytest

from makobench.console import BenchError
from makobench.suite import _time_limit


@pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")
def test_a_step_is_stopped_also_when_the_time_is_up_inside_a_finaliser():
    class Slow:
        def __del__(self):
            time.sleep(10)

    hook = sys.unraisablehook
    with pytest.raises(BenchError, match="stopped after"), _time_limit(0.2):
        Slow()
        time.sleep(10)
    assert sys.unraisablehook is hook
