"""A node that cannot listen on one of its ports becomes no member."""

import socket

import pytest

from tests.cluster.processes import Commands
from tools.ports import free_ports


@pytest.mark.parametrize("option", ["--sentinel-port", "--http-port", "--peer-port"])
def test_a_node_with_a_taken_port_neither_joins_nor_founds(tmp_path, option):
    with Commands(tmp_path) as commands, socket.create_server(("127.0.0.1", 0)) as other_program:
        member, joiner, founder, waiting = (commands.new() for _ in range(4))
        taken, seeds = str(other_program.getsockname()[1]), f"{founder.address},{waiting.address}"
        member.start().ready()
        assert f"port {taken}: Address already" in joiner.start("--join", member.address, option, taken).refusal()
        assert len(member.members()) == 1
        waiting.start("--join", seeds)
        assert f"port {taken}: Address already" in founder.start("--join", seeds, option, taken).refusal()
        assert not (founder.data / "member.json").exists()


@pytest.mark.parametrize("option", ["--http-port", "--peer-port"])
def test_a_node_that_names_a_port_twice_does_not_join(tmp_path, option):
    with Commands(tmp_path) as commands:
        member, joiner, (port,) = commands.new().start().ready(), commands.new(), map(str, free_ports(1))
        assert f"port {port}" in joiner.start("--join", member.address, "--sentinel-port", port, option, port).refusal()
        assert len(member.members()) == 1
