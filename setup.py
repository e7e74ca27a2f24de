"""Compiles the hot modules with mypyc where there is a C compiler. Everything else on the package is in pyproject.toml.

What is installed is the same Python either way: without a compiler, with one that fails (a newer mypy or gcc may find
something), or with MAKOREDIS_PLAIN=1, all modules run as they are, and more slowly. Why: docs/adr/0052.
With MAKOREDIS_REQUIRE_COMPILED=1, as in CI and the Dockerfile, the build fails instead.

mypyc translates all hot modules at every build. The C compiler sees only what has changed (docs/adr/0052).
"""

import gc
import hashlib
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.build import build
from setuptools.command.build_ext import build_ext

ROOT = Path(__file__).resolve().parent
HOT = {
    "resp": "replies numbers encode decode parser",
    "makoredis/base": "clock latencies marks sockets",
    "makoredis/data": "access blocks keyspace key_deadlines config deadlines listpack hyperloglog_sparse slots "
    "slot_table murmur json_text encoding tables sampling sizes tally moves stored_ids markers census "
    "database slot_array deadline_heap deadline_schedule eviction hyperloglog uses resting/*",
    "makoredis/data/effects": "base bodies/hashes bodies/keys bodies/lists bodies/sets bodies/sorted_sets "
    "bodies/streams bodies/strings",
    "makoredis/data/rdb": "file listpack module_values encode decode payload decode_stream encode_stream old_packs",
    "makoredis/data/rdb_io": "lzf reader writer module crc64",
    "makoredis/data/values": "list hash set sorted_set ranking scan_dict stream stream_group bloom_bits "
    "cuckoo_buckets centroids stream_node frozen page packed list_blocks packed_index "
    "block_lengths scan_index set_scan",
    "makoredis/consensus": "state raft ready log replication progress quorum follower reads heartbeat dispatch support "
    "retention",
    "makoredis/commands": "strings lists hashes sets sorted_sets sorted_set_pops expiry scripting arguments counters "
    "deadlines sorted_set_arguments sorted_set_ranges table geohash streams "
    "streams_read streams_groups stream_arguments stream_lag streams_pending streams_references keys string_ranges "
    "streams_producers "
    "lists_blocking sets_combined sorted_set_changes sorted_set_aggregates hashes_expiry scan scan_options "
    "connection comparisons registry glob lcs objects sort dump streams_info bits bitfields hyperloglog geo "
    "geo_arguments",
    "makoredis/commands/json": "arguments arrays changes documents path reads selectors",
    "makoredis/commands/lua": "crossing interpreter run engine scripts",
    "makoredis/commands/search": "engine meaning ranking results returning searching validity",
    "makoredis/search": "query/tokens query/grammar query/dialect_1 query/dialect_2 aggregation/reducers "
    "aggregation/values",
    "makoredis/storage": "layout log disk engine separating_engine value_files synced store wal",
    "makoredis/txn": "authority gate encoding timing coordinator/* shard/* shard/commit/* -shard/recovery "
    "-shard/slot_migration dedup/sessions follower replica/dedup_table replica/definition_times "
    "replica/journal replica/replica replica/write_times watermark/tracker watermark/vectors",
    "makoredis/cluster": "node inbox checkpoints/definitions directory/leaders directory/slot_migration "
    "directory/slots group/fast_path group/full_disk group/replica identity/levels log/batched_disk log/commit_delay "
    "log/distance log/log_owner log/log_size net/inbound net/long_work net/transport sending/* "
    "transactions/announcer transactions/shards transactions/tickets",
    "makoredis/server": "server turn/agenda turn/clock turn/timer lookup/routes lookup/keys state/conditions "
    "state/monitors state/oversize stats/counters stats/lookups sessions/* -sessions/caching "
    "stats/slow_commands net/acceptor net/reactor notify/feed notify/source notify/stream scripts/scripting "
    "notify/pubsub notify/interests users/arguments users/selector users/user acl/unnamed memory/clients "
    "info/census info/client_info info/cluster info/sections info/section_text info/shards info/node_state "
    "acl/control settings/admission commands/transactions lookup/reach state/topology memory/victims "
    "state/reply_limit",
    "makoredis/server/execute": "bounds definitions handlers leader loop performing snapshot_reads values waiters "
    "watching wire looks locality",
    "makoredis/server/request": "* delays/* -metadata",
    "makoredis/server/crossshard": "* -escalation",
    "makoredis/copying/loader": "bulk rdb_batches sizes",
}
"""What each request or entry goes through; and each byte of a value and each key of a copy. A folder is one *group*.

`*` is a wildcard, which skips `__init__` and `*messages` (msgspec cannot decode compiled records). `-name` excludes.
"""
FULLY_OPTIMISED = (
    "resp makoredis/base makoredis/data/values makoredis/server makoredis/server/execute makoredis/server/request"
)
"""The groups that earn -O2, with the most instructions per line of C. The others get -O1, in about half the time."""
GENERATED = Path("build/c")
CACHE = Path("build/objects")
WARNINGS = ("-Wno-all", "-Wno-unknown-attributes", "-Werror=implicit-function-declaration")
"""-Wall takes gcc a third of its time in files this long, and clang lacks the attribute for cold functions."""
DIRECT_CALLS = ("-fno-plt", "-fno-semantic-interposition")
"""Calls within an extension, and to Python, go through no stub."""
COLD_IN_MODULES = (r"char CPyDef_\w+___top_level__", r"(?:static )?int CPyExec_\w+", r"PyObject \*CPyInit\w+")
COLD_IN_CLASSES = (r"\w+_trait_vtable_setup", r"\w+_set_\w+(?=\(\w+Object \*self, PyObject \*value, void \*closure)")
"""Definitions in mypyc's C of what runs once, at import, and of the setters that only uncompiled code calls."""
ACYCLIC_TRASHCAN = re.compile(r"(?<=\{\n)    CPy_TRASHCAN_BEGIN\(.*\n((?:.*\n)*?)    CPy_TRASHCAN_END\(self\)\n")
"""mypyc also defers the deallocation of acyclic objects, which overwrites the memory where their GC header would be."""
PROGRESS = "makoredis: "
"""Begins the lines that `make` shows of a build's output."""
NO_PLYVEL = """\
makoredis needs plyvel, which has no wheel for Python {python} on {machine}, and cannot be built here. Either
  * install LevelDB's headers and a C++ compiler (Debian: apt-get install libleveldb-dev g++), or
  * use Python 3.14 on x86_64 or aarch64, where every dependency has a wheel.
If pip has a wheel of plyvel from elsewhere, set MAKOREDIS_HAS_PLYVEL=1."""


def hot_groups() -> dict[str, list[str]]:
    """By folder, the files to compile, relative to the project's root."""
    groups = {}
    for folder, names in HOT.items():
        files: set[Path] = set()
        for name in names.split():
            if name.startswith("-"):
                files.discard(ROOT / folder / f"{name[1:]}.py")
            elif "*" in name:
                found = (ROOT / folder).glob(f"{name}.py")
                files.update(path for path in found if not path.stem.endswith(("__init__", "messages")))
            else:
                files.add(ROOT / folder / f"{name}.py")
        groups[folder] = sorted(str(path.relative_to(ROOT)) for path in files)
    return groups


def hot_files() -> list[Path]:
    return [ROOT / file for files in hot_groups().values() for file in files]


def group_sources(group: str) -> str:
    return "".join((ROOT / file).read_text(encoding="utf-8") for file in hot_groups()[group])


def report(text: str) -> None:
    print(PROGRESS + text, file=sys.stderr, flush=True)


def fall_back(reason: str, consequence: str = "the hot modules stay uncompiled") -> None:
    """Says why the package is not compiled. Raises: SystemExit if it has to be."""
    if os.environ.get("MAKOREDIS_REQUIRE_COMPILED"):
        raise SystemExit(f"{reason}, and MAKOREDIS_REQUIRE_COMPILED is set")
    report(f"{reason}: {consequence}")


class UnknownOutput(Exception):
    """mypyc's C no longer has the form that a correction expects."""


def corrected(code: str, sources: str) -> str:
    """Returns the C of a group, given its Python sources, as it is to be compiled. Raises: UnknownOutput."""
    code, count = ACYCLIC_TRASHCAN.subn(r"\1", code)
    if count != (expected := len(re.findall(r"(?m)^@mypyc_attr\(.*\bacyclic=True", sources))):
        raise UnknownOutput(f"ACYCLIC_TRASHCAN matches {count} times for {expected} acyclic classes")
    has_classes = "def __init__(" in sources
    for pattern in COLD_IN_MODULES + COLD_IN_CLASSES:
        code, count = re.subn(rf"\n(?={pattern}\([^;\n]*\n)", '\n__attribute__((optimize("O0"))) ', code)
        if not count and (has_classes or pattern in COLD_IN_MODULES):
            raise UnknownOutput(f"no function matches {pattern}")
    return code


def can_compile(compiler: str, name: str, header: str) -> bool:
    """Returns whether a compiler's command takes a file of this name that includes a header."""
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder, name)
        source.write_text(f"#include <{header}>\n")
        command = [*shlex.split(compiler), f"-I{sysconfig.get_path('include')}", "-fsyntax-only", str(source)]
        try:
            return subprocess.run(command, stderr=subprocess.DEVNULL).returncode == 0
        except OSError:
            return False


def check_plyvel() -> None:
    """Raises SystemExit if pip will fail to build plyvel, which it would try only after minutes of compiling."""
    has_wheel = sys.version_info < (3, 15) and platform.machine() in ("x86_64", "aarch64")  # as in pyproject.toml
    if has_wheel or os.environ.get("MAKOREDIS_HAS_PLYVEL") or find_spec("plyvel"):
        return
    compiler = f"{os.environ.get('CXX') or sysconfig.get_config_var('CXX') or 'c++'} {os.environ.get('CPPFLAGS', '')}"
    if not can_compile(compiler, "probe.cc", "leveldb/db.h"):
        raise SystemExit(NO_PLYVEL.format(python=sysconfig.get_python_version(), machine=platform.machine()))


def extensions() -> list[Extension]:
    """One per group, and for each module a *shim* that loads it from its group."""
    if "bdist_wheel" not in sys.argv:
        return []  # metadata alone is asked for, or an editable installation, which runs the sources
    if os.environ.get("MAKOREDIS_PLAIN"):
        fall_back("MAKOREDIS_PLAIN is set")
        return []
    if not can_compile(sysconfig.get_config_var("CC") or "cc", "probe.c", "Python.h"):
        fall_back("no C compiler or no Python.h")
        return []
    from mypyc.build import mypycify

    # Without mypy's cache: what mypyc keeps there of a module's classes is not enough for a later build.
    options = ["--config-file=", "--ignore-missing-imports", "--no-warn-unused-ignores", f"--cache-dir={os.devnull}"]
    groups = [(files, f"{folder.replace('/', '.')}.hot") for folder, files in hot_groups().items()]
    files = [file for group, _ in groups for file in group]
    report(f"translating {len(files)} modules to C")
    gc.disable()  # nearly everything that mypy allocates stays alive
    try:
        found: list[Extension] = mypycify(
            [*options, *files], debug_level="0", separate=groups, target_dir=str(GENERATED), include_runtime_files=False
        )
    except SystemExit as error:  # how mypyc reports errors
        fall_back(f"mypyc failed ({error})")
        return []
    return found


class Build(build):
    """Starts from nothing, because setuptools would package the modules that an earlier build has left."""

    def run(self) -> None:
        shutil.rmtree(self.build_lib, ignore_errors=True)
        super().run()


class BuildExtensions(build_ext):
    """Builds all extensions or none, because they need each other.

    Each object and library is kept in `CACHE` under a hash of its inputs. So mypyc's runtime is compiled once for all
    groups, an unchanged group is not compiled again, and an interrupted build continues.
    """

    def build_extensions(self) -> None:
        CACHE.mkdir(parents=True, exist_ok=True)
        self._used: set[Path] = set()
        try:
            libraries = self._link_all(self._compile_all())
        except UnknownOutput as error:
            fall_back(f"setup.py cannot correct the output of mypyc {version('mypy')}: {error}")
            self.extensions = []
            return
        except (OSError, subprocess.CalledProcessError) as error:
            print(error, file=sys.stderr)
            fall_back("the C compiler failed")
            self.extensions = []
            return
        for extension, library in zip(self.extensions, libraries):
            target = Path(self.get_ext_fullpath(extension.name))
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(library, target)
        for stale in set(CACHE.iterdir()) - self._used:
            stale.unlink()

    def _compile_all(self) -> dict[str, Path]:
        """Returns the object of each source."""
        owners = {source: extension for extension in self.extensions for source in extension.sources}
        # The longest first, so that all cores finish together.
        sources = sorted(owners, key=os.path.getsize, reverse=True)
        with tempfile.TemporaryDirectory() as folder:
            # A shim is a few lines behind Python.h. gcc finds this precompiled header; other compilers ignore it.
            header = Path(sysconfig.get_path("include"), "Python.h")
            shim = next(each for each in self.extensions if is_shim(each))
            subprocess.run([*self._command(shim, "-O0"), header, "-o", Path(folder, "Python.h.gch")], check=True)
            return dict(zip(sources, in_parallel(lambda each: self._compile(each, owners[each], folder), sources)))

    def _command(self, extension: Extension, *options: str) -> list[str]:
        flags = [*extension.extra_compile_args, *WARNINGS, *DIRECT_CALLS, "-pipe", *options]
        includes = [f"-I{folder}" for folder in (*extension.include_dirs, *self.include_dirs)]
        return [*self.compiler.compiler_so, *flags, *includes]

    def _compile(self, source: str, extension: Extension, precompiled: str) -> Path:
        path, group, headers = Path(source), "", []
        code = path.read_text(encoding="utf-8")
        if path.name.startswith("__native"):
            group = str(path.parent.relative_to(GENERATED))
            level = "-O2" if group in FULLY_OPTIMISED.split() else "-O1"
            command = self._command(extension, level, "-iquote", str(path.parent))
            code = corrected(code, group_sources(group))
            # The runtime's headers are listed only from the second build on. mypy's version stands for them.
            headers = [Path(each).read_text(encoding="utf-8") for each in extension.depends if "__native" in each]
        elif is_shim(extension):
            command = self._command(extension, "-O0", f"-I{precompiled}")
        else:  # mypyc's runtime
            command = self._command(extension, "-O2")
        # In an isolated build the headers of mypyc and Python have a new path each time, so their versions stand in.
        flags = [word for word in command if not word.startswith("-I")]
        target = self._cached(".o", [sys.version, version("mypy"), *flags, *headers, code])
        if not target.exists():
            if group:
                report(f"compiling {group}")
            produce(target, [*command, "-c", "-x", "c", "-"], code)
        return target

    def _link_all(self, objects: dict[str, Path]) -> list[Path]:
        def link(extension: Extension) -> Path:
            command = [*self.compiler.linker_so, *(str(objects[source]) for source in extension.sources)]
            target = self._cached(".so", command)
            if not target.exists():
                produce(target, command)
            return target

        return in_parallel(link, self.extensions)

    def _cached(self, suffix: str, inputs: list[str]) -> Path:
        path = CACHE / (hashlib.sha256("\0".join(inputs).encode()).hexdigest()[:32] + suffix)
        self._used.add(path)
        return path


def is_shim(extension: Extension) -> bool:
    return len(extension.sources) == 1


def produce(target: Path, command: list[str], code: str = "") -> None:
    """Runs a compiler or linker. `target` appears only when it is complete."""
    with tempfile.NamedTemporaryFile(dir=target.parent, delete=False) as partial:
        subprocess.run([*command, "-o", partial.name], input=code.encode(), check=True)
    os.replace(partial.name, target)


def in_parallel(function: Callable[..., Path], items: Iterable[object]) -> list[Path]:
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        return list(pool.map(function, items))  # an error or Ctrl-C cancels what has not begun


if __name__ == "__main__":
    check_plyvel()
    setup(ext_modules=extensions(), cmdclass={"build": Build, "build_ext": BuildExtensions})
