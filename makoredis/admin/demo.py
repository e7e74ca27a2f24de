"""`makoredis demo`: a throw-away cluster on consecutive ports of this machine."""

import argparse
import signal
import sys
import tempfile
from pathlib import Path

import yaml

from makoredis.base import console
from makoredis.base.addresses import DEFAULT_PORT, PORT_MAX
from makoredis.base.config import PEER_PORT_OFFSET, ConfigError, FileConfig, load_config
from makoredis.boot.processes.launcher import launch
from makoredis.boot.setup.member import LOOPBACK, check_free
from makoredis.cluster.topology.joining import DEFAULT_REPLICATION_FACTOR
from makoredis.cluster.topology.shard_set import SHARDS_MAX

NODES_MAX = 32


def main(arguments: list[str]) -> int:
    """Runs until Ctrl-C. Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="makoredis demo", description="Run a throw-away cluster on this machine. Ctrl-C stops and deletes it."
    )
    parser.add_argument("--nodes", type=int, default=3, metavar="N", help="number of nodes (default: 3)")
    parser.add_argument("--shards", type=int, default=3, metavar="N", help="number of shards (default: 3)")
    parser.add_argument("--port", type=int, default=DEFAULT_PORT, metavar="N", help="first port (default: 6380)")
    options = parser.parse_args(arguments)
    port_max = PORT_MAX - PEER_PORT_OFFSET - 2 * options.nodes
    for name, high in (("nodes", NODES_MAX), ("shards", SHARDS_MAX), ("port", port_max)):
        if not 1 <= getattr(options, name) <= high:
            parser.error(f"--{name} must be from 1 to {high}")
    signal.signal(signal.SIGHUP, lambda *_: signal.raise_signal(signal.SIGTERM))  # a closed terminal cleans up too
    try:
        with tempfile.TemporaryDirectory(prefix="makoredis-demo-") as folder:
            path = Path(folder, "demo.yml")
            path.write_text(_file_text(Path(folder), options.nodes, options.shards, options.port), encoding="utf-8")
            file = load_config(path)
            for node in file.nodes:
                for port in filter(None, (node.port, node.peer_port, node.http_port)):
                    check_free(LOOPBACK, port, f"for {node.name}", "; choose other ports with --port N")
            status = launch(file, path, lambda pids: console.say(_hints(file, pids)))
    except (ConfigError, OSError) as error:
        print(f"makoredis demo: {error}", file=sys.stderr)
        return 1
    console.say("The demo cluster and its data are gone.")
    return status


def _file_text(folder: Path, count: int, shards: int, port: int) -> str:
    nodes = {f"n{at + 1}": {"port": port + at, "dir": str(folder / f"n{at + 1}")} for at in range(count)}
    nodes["n1"]["http_port"] = port + PEER_PORT_OFFSET + 2 * count
    keys = {"shards": shards, "replication_factor": DEFAULT_REPLICATION_FACTOR, "disk_ballast_bytes": 0}
    return yaml.safe_dump({"cluster": "demo", **keys, "nodes": nodes}, sort_keys=False)


def _hints(file: FileConfig, pids: dict[str, int]) -> str:
    first, last = file.nodes[0], file.nodes[-1]
    assert file.path is not None
    joiner = f"--port {last.port + 1} --dir {file.path.parent / 'joined'}"
    hints = [
        (f"redis-cli -p {first.port} MSET a 1 b 2 c 3", "one transaction over keys of any shards"),
        (f"redis-cli -p {last.port} MGET a b c", "any node takes any command"),
        (f"makoctl --port {first.port} status", "nodes, shards and leaders"),
        (f"http://{LOOPBACK}:{first.http_port}/", "the console, in a browser"),
        *([(f"kill -9 {pids[last.name]}", f"kill {last.name}: the others go on")] if len(file.nodes) > 2 else []),
    ]
    width = max(len(command) for command, _ in hints)
    lines = [f"  {command.ljust(width)}  # {what}" for command, what in hints]
    lines.append(f"  makoredis --join {LOOPBACK}:{first.port} {joiner}  # add a node")
    ports = f"ports {first.port} to {last.port}" if last is not first else f"port {first.port}"
    return "\n".join(
        [f"\nThe demo cluster is ready on {ports}. Try:\n", *lines, "\nCtrl-C stops it and deletes its data.\n"]
    )
