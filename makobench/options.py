"""The command line of makobench."""

import argparse
import os
import re
import shlex
from collections.abc import Callable
from dataclasses import fields
from functools import partial
from math import inf, isfinite
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import yaml

from makobench.cache import POLICIES, Cache
from makobench.driver import Load
from makobench.scale import PARTS
from makobench.servers import REDIS_DURABILITY, installed_makoctl, installed_makoredis
from makobench.size import SHAPES
from makobench.steady import DEPLOYMENTS, JOBS
from makobench.suite import EXPERIMENTS
from makobench.sweep import SIZES
from makobench.workloads import WORKLOADS
from makobench.workloads.base import Workload

_DEFAULT = " (default: %(default)s)"


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(prog="makobench", description="Benchmarks for servers that speak the Redis protocol.")
    commands = top.add_subparsers(dest="action", required=True)

    run = commands.add_parser("run", help="load a workload, measure it and check the result")
    workloads = run.add_subparsers(dest="workload", required=True, metavar="WORKLOAD")
    for name, workload in WORKLOADS.items():
        text = " ".join((workload.__doc__ or "").split())
        summary = f"ycsb --mix {name[-1]}" if name.startswith("ycsb-") else text.replace("%", "%%")
        each = workloads.add_parser(name, help=summary, description=text)
        _add_workload(each, workload)
        _add_servers(each)
        _add_load(each)
        each.add_argument("--out", type=Path, metavar="DIR", help="append the results to DIR/results.jsonl")
        each.add_argument("--json", action="store_true", help="print a line of JSON per measurement, not a table")

    report = commands.add_parser("report", help="turn results into CSV, Markdown tables and plots")
    report.add_argument("folder", type=Path, metavar="DIR", help="what `run --out` was given")

    suite = commands.add_parser("suite", help="measure everything that docs/performance.md reports")
    suite.add_argument("--out", type=Path, metavar="DIR", required=True, help="a new or empty directory")
    suite.add_argument("--quick", action="store_true", help="tiny runs, which only show that everything works")
    suite.add_argument("--minutes", type=_number(float, 0), default=60.0, help="skip what is left after" + _DEFAULT)
    suite.add_argument("--only", nargs="+", choices=EXPERIMENTS, default=[], help="these experiments instead of all")
    text = "the project's sources, which the experiments `simulated` and `compiler` need"
    suite.add_argument("--checkout", type=Path, metavar="DIR", help=text)
    _add_program(suite)

    sustained = commands.add_parser("sustained", help="the cost of writes with their checkpoints, beside redis-server")
    sustained.add_argument("--keys", type=_number(int, 10_000), default=3_000_000, help="of 116 bytes" + _DEFAULT)
    text = "the least log that causes a checkpoint or a rewrite (default: each server's own)"
    sustained.add_argument("--log-mb", type=_number(int, 1, 1024), default=0, help=text)
    _add_program(sustained)

    size = commands.add_parser("size", help="memory, stalls and restart time with much data, beside redis-server")
    text = "time an operator's tasks on these instead; at scale 1, node has 20 million keys, replicas 5, cold 20 GB"
    size.add_argument("--deployment", nargs="+", action="extend", choices=list(SHAPES), help=text)
    text = "a run for each; 1 is 2.3 million keys, a sorted set of 2 million and a stream of 1 million"
    size.add_argument("--scale", nargs="+", type=_number(float, 0.0001, 100), default=[1.0], help=text + _DEFAULT)
    size.add_argument("--seconds", type=_number(float, 0.1), default=30.0, help="of writes, for stalls" + _DEFAULT)
    _add_program(size)
    _add_makoctl(size)

    _add_cache(commands.add_parser("cache", help="the hit rate of a read-through cache, beside redis-server"))
    _add_scale(commands.add_parser("scale", help="more nodes, more workers, adding and healing a node, Paxos"))
    _add_steady(commands.add_parser("steady", help="p99 at a low rate during each background job, beside redis-server"))
    _add_soak(commands.add_parser("soak", help="a long load with faults, which fails if a node's needs keep rising"))
    _add_compare(
        commands.add_parser("compare", help="the CPU time of all kinds of use, or memory, beside redis-server")
    )
    return top


def _number(kind: Callable[[str], float], low: float = 1, high: float = inf) -> Callable[[str], float]:
    def convert(text: str) -> float:
        try:
            if low <= (value := kind(text)) <= high and isfinite(value):
                return value
        except ValueError, OverflowError:
            pass
        limits = f"of at least {low:g}" if high == inf else f"from {low:g} to {high:g}"
        raise argparse.ArgumentTypeError(f"'{text}' is not {'an integer' if kind is int else 'a number'} {limits}")

    return convert


def _setting(text: str) -> tuple[str, Any]:
    try:
        if match := re.fullmatch(r"(?!nodes=)(\w+)=(.+)", text):
            return match[1], yaml.safe_load(match[2])
    except yaml.YAMLError:
        pass
    raise argparse.ArgumentTypeError(f"'{text}' is not KEY=VALUE for a top-level key other than nodes")


def _socket_urls(path: str) -> list[str]:
    return [f"unix://{quote(str(Path(path).absolute()))}"]


def _profile_urls(text: str) -> list[str]:
    """Returns a URL for each address in a profile of makoredis's tools. No error repeats a secret."""
    path, prefix = Path(text), "MAKOREDIS_"
    try:
        lines = [line.partition("=") for line in path.read_text("utf-8-sig").split("\n")]
    except OSError, UnicodeError:
        raise argparse.ArgumentTypeError(f"cannot read {path} as text") from None
    values = {name.strip(): re.sub(r"""^(['"])(.*)\1$""", r"\2", value.strip()) for name, _, value in lines}
    if not (addresses := values.get(f"{prefix}ADDRESSES")):
        raise argparse.ArgumentTypeError(f"{path} has no {prefix}ADDRESSES")
    names = {"CACERT": "ssl_ca_certs", "CERT": "ssl_certfile", "KEY": "ssl_keyfile"}
    tls = {option: str(path.parent / file) for name, option in names.items() if (file := values.get(prefix + name))}
    switch = values.get(f"{prefix}TLS", "").lower()
    has_tls = switch not in ("no", "false", "off") if switch else bool(tls)
    if "ssl_ca_certs" in tls:
        tls["ssl_check_hostname"] = "no"  # as in the other tools
    password = values.get(f"{prefix}PASSWORD") or os.environ.get(f"{prefix}PASSWORD", "")
    login = ":".join(quote(word, safe="") for word in (values.get(f"{prefix}USER", ""), password))
    scheme, query = ("rediss", urlencode(tls, quote_via=quote)) if has_tls else ("redis", "")
    return [f"{scheme}://{login}@{address.strip()}?{query}" for address in addresses.split(",")]


def _choice(key: str, values: tuple[str, ...], text: str) -> tuple[str, str]:
    if text not in values:
        raise argparse.ArgumentTypeError(f"'{text}' is not one of: {', '.join(values)}")
    return key, text


def _add_workload(parser: argparse.ArgumentParser, workload: Workload) -> None:
    group = parser.add_argument_group("data")
    for field in fields(workload):
        default, facts = getattr(workload, field.name), field.metadata
        flag, text = f"--{field.name.replace('_', '-')}", facts["help"] + _DEFAULT
        if facts["choices"]:
            group.add_argument(flag, default=default, help=text, type=str.lower, choices=list(facts["choices"]))
        else:
            number = _number(type(default), facts["low"], facts["high"])
            group.add_argument(flag, default=default, help=text, type=number)


def _add_cache(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--mb", nargs="+", type=_number(int, 2), default=[8, 64], help="maxmemory; a run for each" + _DEFAULT)
    add("--shards", nargs="+", type=_number(int, 1, 9), default=[1, 3], help="on as many nodes" + _DEFAULT)
    add("--policy", choices=POLICIES, default=Cache.policy, help="maxmemory-policy" + _DEFAULT)
    add("--value-bytes", type=_number(int, 50, 50_000), default=Cache.value_bytes, help="of each value" + _DEFAULT)
    add("--skew", type=_number(float, 0, 1.2), default=Cache.skew, help="the Zipf exponent" + _DEFAULT)
    add("--scans", type=_number(float, 0, 1), default=0.0, help="the share of reads that go to new keys" + _DEFAULT)
    add("--tags", type=_number(int, 0), default=0, help="hash tags that all but the hottest keys share" + _DEFAULT)
    _add_program(parser)


def _add_program(parser: "argparse._ActionsContainer") -> None:
    text = "the command that starts makoredis (default: the one installed with makobench)"
    parser.add_argument("--makoredis", type=shlex.split, default=installed_makoredis(), metavar="COMMAND", help=text)


def _add_makoctl(parser: argparse.ArgumentParser) -> None:
    text = "the command that starts makoctl (default: the one installed with makobench)"
    parser.add_argument("--makoctl", type=shlex.split, default=installed_makoctl(), metavar="COMMAND", help=text)


def _add_servers(parser: argparse.ArgumentParser) -> None:
    add = (group := parser.add_argument_group("servers (at least one of --url, --topology and --redis)")).add_argument
    either = group.add_mutually_exclusive_group().add_argument
    either("--url", action="append", help="redis://, rediss:// or unix://; repeat it to spread clients over nodes")
    either("-s", "--socket", dest="url", type=_socket_urls, metavar="PATH", help="short for --url unix://PATH")
    text = "short for --url with the addresses and the login of a profile, as `makoredis init` writes it"
    either("--profile", dest="url", type=_profile_urls, metavar="FILE", help=text)
    either("--topology", type=Path, metavar="FILE", help="start the nodes of a makoredis configuration file")
    add("--redis", action="store_true", help="also start a redis-server, with the topology's durability or else `sync`")
    text = "also start a redis-server with two replicas that all sync, and send WAITAOF 1 1 behind each write"
    add("--redis-replicated", action="store_true", help=text + "; needs Redis 7.2 or later")
    add("--set", type=_setting, action="append", default=[], metavar="KEY=VALUE", help="override a key of the topology")
    for key, values in (("consensus", ("raft", "paxos")), ("fast_path", ("never", "always", "adaptive"))):
        flag, convert = f"--{key.replace('_', '-')}", partial(_choice, key, values)
        add(flag, type=convert, action="append", dest="set", metavar="|".join(values), help=f"short for --set {key}=…")
    add("--cluster", action="store_true", help="send each request to the leader of its key's slot")
    text = "add this time to each sync of the started servers, to simulate a slower disk; needs cc"
    add("--sync-ms", type=_number(float, 0, 100), default=0.0, metavar="MS", help=text)
    add("--kill-leader-at", type=_number(float, 0), metavar="S", help="kill -9 a leader of the topology at second S")
    add("--allow-other-data", action="store_true", help="run even if the server has keys that are not makobench's")
    _add_program(group)


def _add_load(parser: argparse.ArgumentParser) -> None:
    add, load, count = (group := parser.add_argument_group("load")).add_argument, Load(), _number(int)
    either = group.add_mutually_exclusive_group().add_argument
    several: dict[str, Any] = {"nargs": "+", "metavar": "N"}
    add("--clients", type=count, default=[load.clients], help="a measurement for each value" + _DEFAULT, **several)
    either("--in-flight", type=count, default=[1], help="closed loop: requests per client" + _DEFAULT, **several)
    either("--rate", type=_number(float, 0.01), default=[0.0], help="open loop: transactions per second", **several)
    add("--seconds", type=_number(float, 0.1), default=load.seconds, help="of each measurement" + _DEFAULT)
    add("--warmup", type=_number(float, 0), default=load.warmup, help="seconds before each measurement" + _DEFAULT)
    add("--processes", type=_number(int, 1, 256), default=1, help="that the clients are divided among" + _DEFAULT)
    text = "requests drawn in advance and sent in a cycle; 0 draws them during the run"
    add("--prepared", type=_number(int, 0), default=load.prepared, help=text + _DEFAULT)


def _add_scale(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--only", nargs="+", choices=PARTS, default=PARTS, help="these parts instead of all")
    add("--nodes", nargs="+", type=_number(int, 3, 64), default=[3, 6, 9], metavar="N", help="cluster sizes" + _DEFAULT)
    add("--shards", type=_number(int, 1, 1024), default=12, help="and as many TPC-C warehouses" + _DEFAULT)
    add("--keys", type=_number(int, 1, 3_000_000), default=30_000, help="of app; TPC-C has about as many" + _DEFAULT)
    add("--seconds", type=_number(float, 0.1), default=2.5, help="of each measurement" + _DEFAULT)
    add("--rate", type=_number(float, 1), default=1000.0, help="txn/s while a node is added or healed" + _DEFAULT)
    add("--out", type=Path, metavar="DIR", help="append the results to DIR/results.jsonl")
    _add_program(parser)


def _add_steady(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--on", nargs="+", choices=DEPLOYMENTS, default=list(DEPLOYMENTS), help="these deployments instead of all")
    add("--during", nargs="+", choices=JOBS, default=JOBS, help="these jobs instead of all")
    add("--keys", type=_number(int, 1000), default=500_000, help="that the jobs work on" + _DEFAULT)
    add("--rate", type=_number(float, 1), default=2000.0, help="requests per second" + _DEFAULT)
    add("--seconds", type=_number(float, 0.1), default=5.0, help="of each measurement" + _DEFAULT)
    add("--rounds", type=_number(int), default=3, help="a cell is the median of these" + _DEFAULT)
    _add_program(parser)
    _add_makoctl(parser)


def _add_soak(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--minutes", type=_number(float, 0.05), default=60.0, help="of load" + _DEFAULT)
    add("--shards", type=_number(int, 1, 64), default=1, help="on three nodes" + _DEFAULT)
    add("--rate", type=_number(float, 1), default=2000.0, help="requests per second" + _DEFAULT)
    add("--out", type=Path, metavar="DIR", help="write the samples to DIR/soak.json, and their plot to DIR/soak.png")
    _add_program(parser)


def _add_compare(parser: argparse.ArgumentParser) -> None:
    add, count = parser.add_argument, _number(int)
    add("--only", choices=tuple(REDIS_DURABILITY), default="sync", help="the durability of both servers" + _DEFAULT)
    add("--rows", default="", help="parts of the titles of the rows to measure, with commas between them")
    add("--rounds", type=count, default=3)
    add("--requests", type=count, default=100_000, help="for --cluster and --shards")
    add("--clients", type=count, default=50, help="for --cluster and --shards")
    add("--memory", action="store_true", help="bytes per key of several kinds, after a load and after a restart")
    add("--many", action="store_true", help="CPU time per key of loads, reads, expiry and so on, among many keys")
    add("--keys", type=_number(int, 1000), default=1_000_000, help="for --memory and --many")
    add("--big", action="store_true", help="CPU time per command at several sizes, and beside dead weight")
    add(
        "--beside",
        type=shlex.split,
        default=[],
        metavar="COMMAND",
        help="for --big and --many: another build to compare",
    )
    add("--sizes", type=_number(int, 10), nargs="+", default=SIZES, help="for --big: numbers of elements" + _DEFAULT)
    add("--weight", type=count, default=10_000, help="for --big: scales the numbers of idle groups, clients and so on")
    add("--cluster", action="store_true", help="three replicas beside redis-server, without and with WAIT")
    add("--shards", action="store_true", help="three nodes with three shards beside three with one")
    text = "for --cluster and --shards: a row's title, or a part of several; for --big: 'collections', or a dead weight"
    add("--row", default="", help=text)
    add("--processor", type=_number(int, 0), help="for --cluster: the core that the leader is kept on")
    _add_program(parser)
    _add_makoctl(parser)
