"""The server that a first start replays Redis's files on. It has no users and no renamed commands.

It runs in a thread, because a second interpreter would take more memory than a small `maxmemory` allows.
"""

import gc
import secrets
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import trio

from makoredis.base.loop_clock import UptimeClock
from makoredis.client.wire import Address
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.settings import NodeSettings
from makoredis.data.values.cuckoo_filter import SUB_FILTERS_MAX
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import PARAMETERS, ParameterTable
from makoredis.server.config.places import Places
from makoredis.server.memory.meter import release_free_pages
from makoredis.server.server import Server

_OF_DATA = ("databases", "hash-", "list-", "set-max-", "zset-", "stream-", "hll-", "bf-", "cf-", "ts-", "search-")
"""Prefixes of the parameters that affect what a write does."""

Start = Callable[[Config, NodeSettings], tuple[Server, Any, Any]]
"""`serving.start`."""
Running = tuple[Address, Callable[[bool], None]]
"""A server's address, and what stops it, with or without saving."""


@contextmanager
def private_server(
    start: Start, like: Config, directory: Path, limit: int, *, is_kept: bool = True
) -> Iterator[Address]:
    """It has saved its data when the block ends normally, if that `is_kept`.

    Args:
        limit: its `maxmemory`, with cold values; 0: it keeps all values in memory, and needs no log.
    Raises: ConfigError, Fatal, OSError.
    """
    running: Future[Running] = Future()
    with ThreadPoolExecutor(1, "private server") as threads:
        ended, saves = threads.submit(_run, start, _config(like, directory, limit), running), False
        either: list[Future[Any]] = [running, ended]
        try:
            wait(either, return_when=FIRST_COMPLETED)
            if running.done():
                yield running.result()[0]
                saves = is_kept
        finally:
            wait(either, return_when=FIRST_COMPLETED)
            if running.done():
                with suppress(trio.RunFinishedError):
                    running.result()[1](saves)
            ended.result()  # its failure is the cause of the block's


def free_stopped_servers() -> None:
    """A server's parts refer to each other, and `collector` may have frozen them."""
    was_frozen = gc.get_freeze_count()
    gc.unfreeze()
    gc.collect()
    if was_frozen:
        gc.freeze()
    release_free_pages()


def _config(like: Config, directory: Path, limit: int) -> Config:
    parameters = {name: like.table[name] for name in PARAMETERS if name.startswith(_OF_DATA)}
    parameters |= {"dir": str(directory), "bind": "127.0.0.1", "port": "0", "requirepass": secrets.token_hex()}
    parameters |= dict.fromkeys(("proto-max-bulk-len", "client-query-buffer-limit"), str(UNLIMITED))
    parameters |= {"save": "", "durability": "memory"}
    parameters["cf-max-expansions"] = str(SUB_FILTERS_MAX)  # one CF.INSERT in Redis may exceed its own limit
    if limit:
        parameters |= {"durability": "interval", "cold-values": "yes", "maxmemory": str(limit)}
    table = ParameterTable()
    for name, value in parameters.items():
        table.set_at_start(name, value)
    return Config(table)


def _run(start: Start, config: Config, running: Future[Running]) -> None:
    server = start(config, NodeSettings())[0]
    server.saves_at_stop = False
    try:
        trio.run(_serve, server, running, clock=UptimeClock())
    except BaseExceptionGroup as group:
        server.saves_at_stop = False
        raise group.exceptions[0] from None
    finally:
        server.listeners.move(Places((), 0))
        server.close()


async def _serve(server: Server, running: Future[Running]) -> None:
    token = trio.lowlevel.current_trio_token()

    def stop(saves: bool) -> None:
        server.saves_at_stop = saves
        token.run_sync_soon(server.stop_event.set)

    host, port, _ = server.listeners.bound_address()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.reactor.run)
        nursery.start_soon(server.timer.run)
        running.set_result((Address(host, port, "default", server.config.table["requirepass"]), stop))
        await server.stop_event.wait()
        nursery.cancel_scope.cancel()
