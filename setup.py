"""Compiles the hot modules with mypyc where there is a C compiler. Everything else on the package is in pyproject.toml.

What is installed is the same Python either way: without a compiler, with one that fails (a newer mypy or gcc may find
something), or with MAKOREDIS_PLAIN=1, all modules run as they are, and requests cost a fifth more. Why: docs/adr/0052.
With MAKOREDIS_REQUIRE_COMPILED=1, as in CI and the Dockerfile, the build fails instead.
"""

import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build_ext import build_ext
from setuptools.errors import BaseError, CCompilerError

HOT = {
    "resp": "replies numbers encode parser",
    "makoredis/base": "clock sockets",
    "makoredis/data": "access keyspace key_deadlines config deadlines listpack hyperloglog_sparse slots "
    "slot_table murmur json_text encoding tables sampling sizes moves",
    "makoredis/data/effects": "base bodies/hashes bodies/keys bodies/lists bodies/sets bodies/sorted_sets "
    "bodies/streams bodies/strings",
    "makoredis/data/rdb": "lzf listpack reader writer module encode decode payload crc64 decode_stream "
    "encode_stream",
    "makoredis/data/values": "list hash set sorted_set ranking scan_dict stream stream_group bloom_bits "
    "cuckoo_buckets centroids stream_node frozen field_index",
    "makoredis/consensus": "state raft ready log replication progress quorum follower reads heartbeat dispatch support "
    "retention",
    "makoredis/commands": "strings lists hashes sets sorted_sets sorted_set_pops expiry scripting arguments counters "
    "deadlines sorted_set_arguments sorted_set_ranges table geohash streams "
    "streams_read streams_groups stream_arguments streams_pending streams_references keys string_ranges "
    "lists_blocking sets_combined sorted_set_changes sorted_set_aggregates hashes_expiry scan scan_options long "
    "connection comparisons registry glob lcs objects sort dump streams_info",
    "makoredis/commands/json": "arguments arrays changes documents path reads selectors",
    "makoredis/commands/lua": "crossing interpreter run engine scripts",
    "makoredis/storage": "layout log disk engine synced store wal",
    "makoredis/txn": "gate commit/coordinator commit/two_phase dedup/table shard/awaited shard/held shard/history "
    "shard/in_place shard/locks shard/output shard/participant shard/pending shard/proposals shard/write_times "
    "state/follower state/journal state/replica watermark/tracker watermark/vectors encoding commit/timing "
    "dedup/sessions shard/slot_routing",
    "makoredis/cluster": "node shards full_disk directory/leaders directory/slot_migration directory/slots "
    "group/batched_disk group/commit_delay group/distance group/fast_path group/log_owner group/log_size group/replica "
    "net/inbound net/inbox net/outbox net/transport net/long_values state/definitions watermark/announcer",
    "makoredis/server": "server turn/agenda turn/clock turn/timer lookup/routes lookup/keys state/conditions "
    "state/monitors state/oversize stats/latencies stats/counters sessions/clients sessions/request sessions/session "
    "net/reactor notify/feed notify/source notify/stream scripts/scripting "
    "acl/control settings/admission commands/transactions lookup/reach state/topology",
    "makoredis/server/execute": "bounds definitions handlers leader loop performing snapshot_reads values waiters "
    "watching wire",
    "makoredis/server/request": "accounts cutter dispatch fast_path in_flight long_requests recovery router "
    "transactions waiting waits pause all_keys shares",
    "makoredis/server/crossshard": "at_shards contention delta_fetch fetching member parts scheduler workspace",
}
"""What each request or entry goes through; and each byte of a value for RESTORE and DUMP."""
NO_LOOK_AT_INDENTATION = "-Wno-misleading-indentation"
"""That warning, part of -Wall, takes gcc a third of its time in files of several megabytes."""
DIRECT_CALLS = ("-fno-plt", "-fno-semantic-interposition")
"""Calls within an extension, and to Python, go through no stub."""


def fall_back(reason: str) -> None:
    """Says why the package is not compiled. Raises: SystemExit if it has to be."""
    if os.environ.get("MAKOREDIS_REQUIRE_COMPILED"):
        raise SystemExit(f"{reason}, and MAKOREDIS_REQUIRE_COMPILED is set")
    print(f"{reason}: the hot modules are installed uncompiled", file=sys.stderr)


def can_compile() -> bool:
    """Whether there is a C compiler, and this Python's headers."""
    compiler = shlex.split(sysconfig.get_config_var("CC") or "cc")
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, "probe.c")
        source.write_text("#include <Python.h>\n")
        command = [*compiler, f"-I{sysconfig.get_path('include')}", "-fsyntax-only", str(source)]
        try:
            return subprocess.run(command, stderr=subprocess.DEVNULL).returncode == 0
        except OSError:
            return False


def extensions() -> list[Extension]:
    """One per entry of `HOT`, so that they compile side by side, and after a change only what it concerns."""
    if "bdist_wheel" not in sys.argv:
        return []  # metadata alone is asked for, or an editable installation, which runs the sources
    if os.environ.get("MAKOREDIS_PLAIN"):
        fall_back("MAKOREDIS_PLAIN is set")
        return []
    if not can_compile():
        fall_back("no C compiler or no Python.h")
        return []
    from mypyc.build import mypycify

    # Without mypy's cache: what mypyc keeps there of a module's classes is not enough for a later build.
    options = ["--config-file=", "--ignore-missing-imports", "--no-warn-unused-ignores", f"--cache-dir={os.devnull}"]
    groups = [
        ([f"{folder}/{name}.py" for name in names.split()], f"{folder.replace('/', '.')}.hot")
        for folder, names in HOT.items()
    ]
    files = [file for group, _ in groups for file in group]
    try:
        found: list[Extension] = mypycify([*options, *files], opt_level="2", debug_level="0", separate=groups)
    except SystemExit as error:  # how mypyc reports errors
        fall_back(f"{error}\nmypyc failed")
        return []
    for extension in found:
        extension.extra_compile_args += [NO_LOOK_AT_INDENTATION, *DIRECT_CALLS]
    return sorted(found, key=source_bytes, reverse=True)  # the longest first, so that they end together


def source_bytes(extension: Extension) -> int:
    return sum(Path(source).stat().st_size for source in extension.sources)


class BuildAllOrNone(build_ext):
    """Modules that were compiled together need each other."""

    def build_extensions(self) -> None:
        try:
            super().build_extensions()
        except (BaseError, CCompilerError) as error:
            fall_back(f"{error}\nthe C compiler failed")
            for path in self.get_outputs():
                Path(path).unlink(missing_ok=True)
            self.extensions = []


setup(
    ext_modules=extensions(),
    cmdclass={"build_ext": BuildAllOrNone},
    options={"build_ext": {"parallel": os.cpu_count()}},
)
