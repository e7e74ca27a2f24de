"""The command `makobench`. Exit status: 0 if every run passed, 1 if one failed, 2 for a wrong command line."""

import ctypes
import os
import re
import resource
import shlex
import signal
import sys
from argparse import Namespace
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import fields, replace
from itertools import product

import msgspec
import redis

from makobench import costs, dead_weight, features, many_keys, options, report, results, sustained, sweep
from makobench.cache import Cache
from makobench.compare import Comparison
from makobench.console import BenchError, log
from makobench.database import Database
from makobench.driver import Load
from makobench.run import Run, fitted
from makobench.scale import Scale
from makobench.servers import (
    Deployment,
    read_topology,
    start_makoredis,
    start_redis,
    start_replicated_redis,
)
from makobench.size import SHAPES, Shape, Size, Tasks
from makobench.soak import Soak
from makobench.steady import Steady
from makobench.suite import Suite
from makobench.target import from_urls
from makobench.workloads import WORKLOADS


def main(arguments: Sequence[str] | None = None) -> int:
    words = sys.argv[1:] if arguments is None else arguments
    _hide_passwords()
    parser = options.parser()
    given = parser.parse_args(words)
    if given.action == "run" and (mistake := _mistake(given)):
        parser.error(mistake)
    given.command = shlex.join(["makobench", *map(_without_password, words)])
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # a socket per client and leader
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)  # so that the servers are stopped
    actions = {"run": _run, "report": _report, "suite": _suite, "compare": _compare, "size": _size, "scale": _scale}
    actions["cache"] = _cache
    actions["steady"] = _steady
    actions["sustained"] = _sustained
    actions["soak"] = _soak
    try:
        return 0 if actions[given.action](given) else 1
    except (BenchError, OSError, redis.RedisError) as error:
        hint = " (use --cluster)" if isinstance(error, redis.exceptions.MovedError) else ""
        log(f"makobench: {error}{hint}")
        return 1
    except KeyboardInterrupt:
        return 130


def _hide_passwords() -> None:
    """Overwrites the arguments that have a password where `ps` reads them. Python has its own copy."""
    words = [(os.fsencode(word), _without_password(word) == word) for word in sys.orig_argv]
    line = b"\0".join(word if is_public else b"*" * len(word) for word, is_public in words)
    ctypes.memmove(ctypes.c_void_p.in_dll(ctypes.CDLL(None), "program_invocation_name"), line, len(line))


def _without_password(word: str) -> str:
    word = re.sub(r"(://[^:/]*:).*@", r"\1***@", word)
    return re.sub(r"(password=|requirepass\W+)[^&,}]*", r"\1***", word)


def _mistake(given: Namespace) -> str:
    if not (given.url or given.topology or given.redis or given.redis_replicated):
        return "name the server with --url, --topology or --redis"
    if given.url and given.sync_ms:
        return "--sync-ms cannot slow down a running server: use --topology or --redis instead of --url"
    if not given.topology and (given.set or given.kill_leader_at is not None):
        return "--consensus, --fast-path, --set and --kill-leader-at need --topology: they apply to its servers"
    if given.kill_leader_at is not None and given.kill_leader_at >= given.seconds:
        return "--kill-leader-at must be less than --seconds"
    if given.kill_leader_at is not None and len(given.clients) * len(given.in_flight) * len(given.rate) > 1:
        return "--kill-leader-at takes one value each of --clients, --in-flight and --rate"
    return ""


@contextmanager
def _running_server(given: Namespace) -> Iterator[Deployment]:
    target = from_urls(given.url, is_cluster=given.cluster)
    shards = len(target.slot_ranges()) or 1
    Database(target).clear(allows_other_data=given.allow_other_data)
    host, port = target.addresses[0]
    yield Deployment(f"{host}:{port}" if port else host, target, shards=shards)


def _servers(given: Namespace) -> list[tuple[AbstractContextManager[Deployment], float | None]]:
    """What to measure, one after the other, and when to kill its leader."""
    servers: list[tuple[AbstractContextManager[Deployment], float | None]] = []
    durability = "sync"
    if given.url:
        servers.append((_running_server(given), None))
    if given.topology:
        topology = read_topology(given.topology) | dict(given.set)
        durability = topology.get("durability", durability)
        voters = [node for node in topology["nodes"].values() if not any(map((node or {}).get, ("join", "observer")))]
        if given.kill_leader_at is not None and len(voters) < 3:
            raise BenchError(f"--kill-leader-at: {given.topology} has fewer than three nodes, so none could take over")
        # The overrides that results have no field for are part of the name, which keeps them apart in reports.
        recorded = ("shards", "execution", "peer_delay_ms")
        overrides = [_without_password(f"{key}={value}") for key, value in given.set if key not in recorded]
        name = " ".join([given.topology.stem, *overrides])
        servers.append((start_makoredis(name, topology, given.makoredis, sync_ms=given.sync_ms), given.kill_leader_at))
    if given.redis:
        servers.append((start_redis(durability, sync_ms=given.sync_ms), None))
    if given.redis_replicated:
        servers.append((start_replicated_redis(given.sync_ms), None))
    return servers


def _run(given: Namespace) -> bool:
    workload = WORKLOADS[given.workload]
    workload = replace(workload, **{field.name: getattr(given, field.name) for field in fields(workload)})
    loads = [
        Load(clients, in_flight, rate, given.seconds, given.warmup, given.processes, given.prepared)
        for clients, in_flight, rate in product(given.clients, given.in_flight, given.rate)
    ]
    if given.out:
        given.out.mkdir(parents=True, exist_ok=True)
        results.append(given.out, [])  # fails now rather than after the run
    measured: list[results.Result] = []
    try:
        for server, kill_at in _servers(given):
            with server as deployment:
                workload = fitted(workload, deployment)
                run = Run(deployment.routed(is_cluster=given.cluster), workload, given.command)
                found = run.measure(loads, kill_at)
            measured += found
            if given.out:
                results.append(given.out, found)
    finally:
        _print(measured, as_json=given.json)
    return all(result.has_passed for result in measured)


def _print(measured: list[results.Result], *, as_json: bool) -> None:
    if as_json:
        print(msgspec.json.Encoder().encode_lines(measured).decode(), end="")
    elif measured:
        print(f"{measured[0].workload} {report.options_text(measured[0])}\n\n{report.results_table(measured)}")
    for line in report.problems(measured):
        log(line)
    if any(result.client_cpu_share >= report.CLIENT_BOUND for result in measured):
        log("A client process used a whole core, so it may have been the limit. Try more --processes.")


def _report(given: Namespace) -> bool:
    measured, folder = results.read(given.folder), given.folder
    try:
        from makobench.plots import plot_all
    except ModuleNotFoundError as error:
        log(f"No plots, because {error.name} is missing: pip install 'makoredis[plots]'")
        pictures = {}
    else:
        pictures = {name: plot_all(group, folder) for name, group in report.by_workload(measured).items()}
    report.write_csv(measured, folder / "results.csv")
    (folder / "report.md").write_text(report.markdown(measured, pictures), encoding="utf-8")
    for path in (folder / "results.csv", folder / "report.md", *(path for each in pictures.values() for path in each)):
        print(path)
    return True


def _suite(given: Namespace) -> bool:
    given.out.mkdir(parents=True, exist_ok=True)
    if any(given.out.iterdir()):
        raise BenchError(f"{given.out} is not empty; a suite's results must come from one run")
    if not given.checkout and (needy := {"simulated", "compiler"} & {*given.only}):
        raise BenchError(f"--only {min(needy)} needs --checkout")
    suite = Suite(given.out, given.makoredis, given.command, given.quick, given.minutes, given.only, given.checkout)
    return suite.run()


def _size(given: Namespace) -> bool:
    for name in given.deployment or [None]:
        for scale in given.scale:
            size = Size(given.makoredis, scale, given.seconds, SHAPES.get(name, Shape()))
            print(size.report() if name is None else Tasks(name, size, given.makoctl).report(), end="\n\n", flush=True)
    return True


def _steady(given: Namespace) -> bool:
    steady = Steady(given.makoredis, given.makoctl, given.keys, given.rate, given.seconds, given.rounds)
    print(steady.report(given.on, given.during))
    return True


def _sustained(given: Namespace) -> bool:
    print(sustained.report(given.makoredis, given.keys, given.log_mb << 20))
    return True


def _soak(given: Namespace) -> bool:
    soak = Soak(given.makoredis, given.shards, given.minutes, given.rate)
    if given.out:
        given.out.mkdir(parents=True, exist_ok=True)
    try:
        soak.run()
    finally:
        if given.out:
            samples = {"round_seconds": soak.round_seconds, "curves": soak.curves}
            (given.out / "soak.json").write_bytes(msgspec.json.encode(samples))
    print(soak.report())
    if given.out:
        try:
            from makobench.plots import plot_soak
        except ModuleNotFoundError as error:
            log(f"No plot, because {error.name} is missing: pip install 'makoredis[plots]'")
        else:
            print(plot_soak(soak.curves, soak.round_seconds, given.out / "soak.png"))
    return soak.has_passed()


def _cache(given: Namespace) -> bool:
    for megabytes in given.mb:
        cache = Cache(megabytes << 20, given.policy, given.value_bytes, given.skew, given.scans, given.tags)
        print(cache.report(given.makoredis, given.shards), end="\n\n", flush=True)
    return True


def _scale(given: Namespace) -> bool:
    scale = Scale(given.makoredis, given.command, given.nodes, given.shards, given.keys, given.seconds, given.rate)
    if given.out:
        given.out.mkdir(parents=True, exist_ok=True)
    try:
        for table in scale.tables(given.only):
            print(table, end="\n\n", flush=True)
    finally:
        if given.out:
            results.append(given.out, scale.results)
        for line in scale.failures:
            log(line)
    return not scale.failures


def _compare(given: Namespace) -> bool:
    comparison = Comparison(given.makoredis, given.rounds, given.requests, given.clients, given.row)
    if given.memory:
        sizes = {kind: costs.bytes_per_key(kind, given.keys, given.makoredis) for kind in costs.KINDS}
        print(costs.memory_table(sizes), end="\n\n", flush=True)
    cells, slower = [], []
    if given.many:
        own, *others = many_keys.ManyKeys(given.keys).measure(*filter(None, (given.makoredis, given.beside)))
        slower = [line for other in others for line in many_keys.regressions(own, other)]
        print(many_keys.report(own, *others), *slower, sep="\n", end="\n\n", flush=True)
    if given.big and given.row in ("", "collections"):
        cells = sweep.measure(given.makoredis, given.beside, given.sizes, given.rounds, given.rows)
        print(sweep.report(cells), end="\n\n", flush=True)
    has_weights = given.big and given.row != "collections"
    for table in dead_weight.tables(given.makoredis, given.weight, given.row) if has_weights else ():
        print(table, end="\n\n", flush=True)
    if given.cluster:
        print(comparison.replicas(given.processor), flush=True)
    if given.shards:
        print(comparison.shards(), flush=True)
    if not (given.memory or given.many or given.big or given.cluster or given.shards):
        uses = features.Features(given.makoredis, given.makoctl, given.rounds, given.only)
        print(features.report(uses.measure(given.rows)))
    return not (sweep.faults(cells) or slower)
