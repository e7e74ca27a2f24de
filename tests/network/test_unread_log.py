"""A node does not wait for the reader of its log."""

import os
import re
import select
import socket
import subprocess
from pathlib import Path

import pytest
import redis

from tools.server_command import server_command

STREAMS = {"pipe": os.pipe, "socket": lambda: [each.detach() for each in socket.socketpair()], "terminal": os.openpty}


@pytest.mark.sample(1)
@pytest.mark.parametrize("kind", STREAMS)
def test_a_full_standard_output_loses_lines(kind: str, tmp_path: Path) -> None:
    reader, writer = STREAMS[kind]()
    words = ["--port", "0", "--dir", str(tmp_path), "--audit-log", "/dev/stdout"]
    process = subprocess.Popen([*server_command(), *words], stdout=writer)
    try:
        output = b""
        while not (ready := re.search(rb"ready on 127\.0\.0\.1:([0-9]+)\D", output)):
            assert select.select([reader], [], [], 60)[0]
            output += os.read(reader, 1 << 16)
        with redis.Redis("127.0.0.1", int(ready[1]), socket_timeout=30, retry=None) as client:
            for _ in range(30):
                client.eval("redis.log(redis.LOG_WARNING, string.rep('x', 20000))", 0)
                client.config_set("timeout", 0)
            assert os.get_blocking(writer), "other writers of the stream are not affected"
            while not re.search(rb"\n\S+ warning: \d+ lines of this log could not be written", output):
                output += os.read(reader, 1 << 20)
                client.eval("redis.log(redis.LOG_WARNING, 'again')", 0)
    finally:
        process.kill()
        process.wait()
        os.close(reader)
        os.close(writer)
