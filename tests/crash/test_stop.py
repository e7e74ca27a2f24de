"""A clean stop saves what it has to."""

import os
import signal
import time
from contextlib import suppress

import pytest

from tests.cluster.processes import Commands, ServerProcess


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


def test_workers_write_no_dump_so_none_keeps_them_from_stopping(tmp_path):
    (path := tmp_path / "redis.conf").write_text(f'dir {tmp_path}\nsave ""\ndurability sync\n')
    with Commands(tmp_path) as commands:
        server = commands.new()
        server.run(str(path), "--port", str(server.port), "--workers", "2").ready()
        server.client().shutdown(save=True)
        assert server.process.wait(60) == 0
