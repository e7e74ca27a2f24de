"""Without a log, only the last checkpoint of a clean stop keeps the data."""

import os
import signal
import time
from contextlib import suppress

import pytest

from tests.server_process import ServerProcess


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=lambda each: each.name)
def test_further_signals_do_not_end_the_last_checkpoint(tmp_path, number):
    with ServerProcess(tmp_path, durability="memory") as server:
        server.client().mset(dict.fromkeys(range(30_000), "value"))
        with suppress(ProcessLookupError):
            while server.is_alive():
                os.kill(server.pid, number)
                time.sleep(0.005)
        server.wait()
        assert server.start().client().dbsize() == 30_000
