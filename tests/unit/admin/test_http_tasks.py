"""The deadlines of the HTTP port's tasks, which share a loop that a command may hold up."""

import socket
from unittest.mock import Mock

import pytest

from makoredis.web.tasks import Channel, Task, Tasks


@pytest.mark.parametrize("sent", [b"", b"request"])
def test_input_that_came_while_the_loop_stood_still_is_read_before_a_timeout(sent):
    tasks, received = Tasks(Mock(), Mock()), []
    own, other = socket.socketpair()

    async def serve(task):
        channel = Channel(task, own)
        task.allow(0)
        while True:
            received.append(await channel.receive(100))
            task.allow(3600)

    with own, other:
        Task(tasks, serve).resume()
        other.sendall(sent)
        tasks.tick()
    assert (received, len(tasks.live)) == (([sent], 1) if sent else ([], 0))
