"""Commands on the server: INFO, saving, the slow log, latency, memory, MONITOR, SHUTDOWN and the like."""

import random
import time
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.errors import ClientError, StorageError, SubcommandError, printable
from makoredis.base.latencies import histogram
from makoredis.commands.arguments import INT64_MAX, SYNTAX_ERROR, double, each_option, int64, ranged
from makoredis.server.info.cluster import role_reply
from makoredis.server.info.sections import info_text
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.memory.meter import resident_bytes
from makoredis.server.memory.policy import STARTUP_BYTES
from makoredis.server.net.stop.sequence import Save
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.storage.disk import Durability
from makoredis.version import VERSION
from resp.replies import OK, Double, Error, Map, Reply, Simple, Verbatim

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("INFO", "Returns information and statistics about the server.")
def info(server: "Server", session: Client, *sections: bytes) -> Reply:
    names = [section.decode("latin-1").lower() for section in sections]
    return Verbatim(b"txt", info_text(server, names, session).encode())


@session_command("TIME", "Returns the server time.")
def time_(server: "Server", session: Client) -> Reply:
    now_us = server.scripting.time_us() if server.scripting.answers_within(session) else time.time_ns() // 1000
    seconds, microseconds = divmod(now_us, 1_000_000)
    return [b"%d" % seconds, b"%d" % microseconds]


@session_command("LASTSAVE", "Returns the Unix timestamp of the last successful save to disk.")
def lastsave(server: "Server", session: Client) -> Reply:
    return server.saves.last_save()


@session_command("SAVE", "Synchronously saves the database(s) to disk.")
def save(server: "Server", session: Session) -> Reply:
    _refuse_if_full(server)
    server.save(session)
    return NO_REPLY


@session_command("BGSAVE", "Asynchronously saves the database(s) to disk.")
def bgsave(server: "Server", session: Session, *options: bytes) -> Reply:
    if options and (len(options) > 1 or options[0].upper() != b"SCHEDULE"):
        raise SYNTAX_ERROR
    _refuse_if_full(server)
    server.saves.request()
    return Simple(b"Background saving started")


def _refuse_if_full(server: "Server") -> None:
    if server.node.full_disk.refusal is not None:
        raise ClientError(server.node.full_disk.refusal)


@session_command("BGREWRITEAOF", "Asynchronously rewrites the append-only file to disk.")
def bgrewriteaof(server: "Server", session: Session) -> Reply:
    server.node.keepers.request()
    return Simple(b"Background append only file rewriting started")


@session_command("SHUTDOWN", "Synchronously saves the database(s) to disk and shuts down the server.")
def shutdown(server: "Server", session: Session, *options: bytes) -> Reply:
    words = [word for word, _ in each_option(options, {b"NOSAVE": 0, b"SAVE": 0, b"NOW": 0, b"FORCE": 0, b"ABORT": 0})]
    if words == [b"ABORT"]:
        has_begun = server.stop.has_begun
        raise ClientError("ERR The shutdown cannot be aborted." if has_begun else "ERR No shutdown in progress.")
    if b"ABORT" in words or (b"SAVE" in words and b"NOSAVE" in words):
        raise SYNTAX_ERROR
    if b"SAVE" in words:
        server.saves.request()
    server.saves_at_stop &= b"NOSAVE" not in words
    if server.conditions.is_busy:  # a script keeps the requests from finishing
        server.stop_event.set()
        return NO_REPLY
    if not _must_save(server):  # nothing can refuse this stop
        server.stop.stop_siblings()
    server.clients.waits.enter(session, Wait.SHUTDOWN)
    server.stop.begin(save_at_stop(server, words), at_once=b"NOW" in words)
    return NO_REPLY


def _must_save(server: "Server") -> bool:
    return server.saves_at_stop and (server.saves.is_due_at_stop() or server.node.durability is Durability.MEMORY)


def save_at_stop(server: "Server", words: list[bytes]) -> Save:
    """Returns the save that SHUTDOWN needs with these options."""

    def is_due() -> bool:
        # The node serves on while its leaderships move, so a dump that has ended by now may be too old.
        return _must_save(server) or (b"SAVE" in words and server.saves_at_stop and server.saves.keeps_dump())

    return Save(is_due, partial(_save_or_refuse, server, words))


def _save_or_refuse(server: "Server", words: list[bytes]) -> bool:
    """Returns whether the stop may go on. As in Redis, a failure keeps the server running, unless FORCE is given."""
    try:
        if server.node.durability is Durability.MEMORY:
            server.node.checkpoint_and_wait()
        server.saves.finish(dumps=b"SAVE" in words or server.saves.is_due_at_stop())
    except StorageError as error:
        console.log("error", f"the stop cannot save: {error}; SHUTDOWN NOSAVE or FORCE stops without that")
        if b"FORCE" not in words:
            server.scripting.is_signalled = False
            for session in server.clients.waits.row(Wait.SHUTDOWN):
                session.answer_late(Error("ERR Errors trying to SHUTDOWN. Check logs."))
                server.clients.release(session)
            return False
    server.saves_at_stop = False
    return True


@session_command("MONITOR", "Listens for all requests received by the server in real-time.")
def monitor(server: "Server", session: Session) -> Reply:
    if session.in_exec:
        raise ClientError("ERR MONITOR isn't allowed for DENY BLOCKING client")
    session.begin_monitoring()
    server.monitors.sessions[session.id] = session
    server.conditions.refresh()
    return OK


@session_command("ROLE", "Returns the replication role.")
def role(server: "Server", session: Session) -> Reply:
    return role_reply(server, session)


@session_command("LOLWUT", "Displays computer art and the Redis version.")
def lolwut(server: "Server", session: Client, *options: bytes) -> Reply:
    if len(options) > 1 and options[0].upper() == b"VERSION":
        int64(options[1])
    rng = random.Random(server.clock.wall_us)
    waves = "\n".join("".join(rng.choice("  .-~≈") for _ in range(60)) for _ in range(8))
    return Verbatim(b"txt", f"{waves}\nRedis ver. {server.config.redis_version} (makoredis {VERSION})\n".encode())


# -- SLOWLOG


@session_command("SLOWLOG|GET", "Returns the slow log's entries.")
def slowlog_get(server: "Server", session: Client, *count: bytes) -> Reply:
    if len(count) > 1:
        raise SubcommandError("SLOWLOG", "GET")
    error = ClientError("ERR count should be greater than or equal to -1")
    limit = ranged(count[0], -1, INT64_MAX, error) if count else 10
    entries = list(server.slowlog.entries)
    shown = entries if limit == -1 else entries[:limit]
    return [[entry.id, entry.at, entry.duration_us, entry.argv, entry.address.encode(), entry.name] for entry in shown]


@session_command("SLOWLOG|LEN", "Returns the number of entries in the slow log.")
def slowlog_len(server: "Server", session: Client) -> Reply:
    return len(server.slowlog.entries)


@session_command("SLOWLOG|RESET", "Clears all entries from the slow log.")
def slowlog_reset(server: "Server", session: Client) -> Reply:
    server.slowlog.reset()
    return OK


# -- LATENCY


@session_command("LATENCY|LATEST", "Returns the latest latency samples for all events.")
def latency_latest(server: "Server", session: Session) -> Reply:
    return [[name.encode(), *values] for name, values in server.latency.latest()]


@session_command("LATENCY|HISTORY", "Returns timestamp-latency samples for an event.")
def latency_history(server: "Server", session: Session, event: bytes) -> Reply:
    return [list(sample) for sample in server.latency.history(event.decode("latin-1"))]


@session_command("LATENCY|RESET", "Resets the latency data for one or more events.")
def latency_reset(server: "Server", session: Session, *events: bytes) -> Reply:
    return server.latency.reset([event.decode("latin-1") for event in events])


@session_command("LATENCY|GRAPH", "Returns a latency graph for an event.")
def latency_graph(server: "Server", session: Session, event: bytes) -> Reply:
    name = event.decode("latin-1")
    if not server.latency.history(name):
        raise ClientError(f"ERR No samples available for event '{printable(event)}'")
    return Verbatim(b"txt", server.latency.graph(name).encode())


@session_command("LATENCY|DOCTOR", "Returns a human-readable latency analysis report.")
def latency_doctor(server: "Server", session: Session) -> Reply:
    return Verbatim(b"txt", server.latency.report().encode())


@session_command("LATENCY|HISTOGRAM", "Returns the cumulative distribution of latencies of a subset or all commands.")
def latency_histogram(server: "Server", session: Session, *names: bytes) -> Reply:
    wanted = [name.decode("latin-1").upper() for name in names]
    routes = [route for route in server.routes.by_name.values() if any(route.latencies)]
    chosen = [route for route in routes if not wanted or route.name in wanted or route.name.split("|")[0] in wanted]
    rows = []
    for route in chosen:
        buckets = histogram(route.latencies)
        row = Map([(b"calls", buckets[-1][1]), (b"histogram_usec", Map(buckets))])
        rows.append((route.name.lower().encode(), row))
    return Map(rows)


# -- MEMORY (USAGE is a command on keys)


_MUCH_MEMORY_BYTES = 5 << 20


@session_command("MEMORY|DOCTOR", "Outputs a memory problems report.")
def memory_doctor(server: "Server", session: Client) -> Reply:
    limit, used = server.config.maxmemory_bytes, server.eviction.data_bytes()[0]
    if limit and used > limit:
        text = f"{used} bytes are used, maxmemory allows {limit}: writes are refused until keys are deleted."
    elif used < _MUCH_MEMORY_BYTES:
        text = (
            "Hi Sam, this instance is empty or is using very little memory, my issues detector can't be used in these "
            "conditions. Please, leave for your mission on Earth and fill it with some data. The new Sam and I will be "
            "back to our programming as soon as I finished rebooting."
        )
    else:
        text = (
            "Hi Sam, I can't find any memory issue in your instance. I can only account for what occurs on this base."
        )
    return Verbatim(b"txt", (text + "\n").encode())


@session_command("MEMORY|STATS", "Returns details about memory usage.")
def memory_stats(server: "Server", session: Client) -> Reply:
    server.census.forget("memory")
    used, resident = server.census.used_bytes(), resident_bytes()
    spaces = server.node.spaces()
    keys = sum(space.key_count() for space in spaces)
    dataset = used - STARTUP_BYTES
    databases = [
        (
            b"db.%d" % number,
            Map([(b"overhead.hashtable.main", 0), (b"overhead.hashtable.expires", 0)]),
        )
        for number in range(server.config.databases)
        if any(space.databases[number].size for space in spaces)
    ]
    return Map(
        [
            (b"peak.allocated", server.census.peak_bytes),
            (b"total.allocated", used),
            (b"startup.allocated", STARTUP_BYTES),
            (b"replication.backlog", 0),
            (b"clients.slaves", 0),
            (b"clients.normal", sum(each.connection.unsent.size for each in server.clients.connected())),
            (b"cluster.links", 0),
            (b"aof.buffer", server.node.disk.queued_bytes),
            (b"lua.caches", 0),
            (b"functions.caches", 0),
            *databases,
            (b"overhead.total", 0),
            (b"keys.count", keys),
            (b"keys.bytes-per-key", dataset // keys if keys else 0),
            (b"dataset.bytes", dataset),
            (b"dataset.percentage", Double(100 * dataset / max(1, used - STARTUP_BYTES))),
            (b"peak.percentage", Double(100 * used / server.census.peak_bytes)),
            (b"allocator.allocated", used),
            (b"allocator.active", used),
            (b"allocator.resident", used),
            (b"allocator-fragmentation.ratio", Double(1.0)),
            (b"allocator-fragmentation.bytes", 0),
            (b"allocator-rss.ratio", Double(1.0)),
            (b"allocator-rss.bytes", 0),
            (b"rss-overhead.ratio", Double(resident / used)),
            (b"rss-overhead.bytes", resident - used),
            (b"fragmentation", Double(resident / used)),
            (b"fragmentation.bytes", resident - used),
        ]
    )


@session_command("MEMORY|PURGE", "Asks the allocator to release memory.")
def memory_purge(server: "Server", session: Client) -> Reply:
    server.reclaimer.request()
    return OK


@session_command("MEMORY|MALLOC-STATS", "Returns the allocator statistics.")
def memory_malloc_stats(server: "Server", session: Client) -> Reply:
    return Verbatim(b"txt", b"Stats not supported for the current allocator")


# -- DEBUG


@session_command("DEBUG", "A container for debugging commands.")
def debug(server: "Server", session: Session, word: bytes, *arguments: bytes) -> Reply:
    name = word.upper()
    if name == b"SLEEP" and len(arguments) == 1:
        time.sleep(max(0.0, double(arguments[0].strip())))  # stops the whole server, on purpose
        return OK
    if name == b"ERROR" and len(arguments) == 1:
        raise ClientError(printable(arguments[0]))
    if name in (b"SET-ACTIVE-EXPIRE", b"QUICKLIST-PACKED-THRESHOLD") and len(arguments) == 1:
        if name == b"SET-ACTIVE-EXPIRE":
            server.expiry.is_on = arguments[0] != b"0"
        return OK
    raise ClientError(f"ERR DEBUG {printable(word[:128])} is not supported by makoredis")
