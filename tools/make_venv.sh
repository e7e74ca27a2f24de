#!/bin/sh
# Makes a virtual environment with pip from the fastest interpreter on the PATH: tools/make_venv.sh DIRECTORY
#
# It takes the version in .python-version, which is the newest for which every dependency has a wheel, or else Python 3.15.
# How CPython was built matters: without profile-guided optimisation, as version managers build it by default,
# everything takes 1.3 to 1.6 times as long. Set PYTHON to choose by hand, also a newer version.
# An interpreter for which plyvel cannot be installed is passed over. An existing environment is kept.
set -eu
directory=$1
read -r version <"${0%/*}/../.python-version"

# Prints what a fixed piece of work takes, in microseconds. Fails below 3.14, and without the venv module.
probe='
import sys, time, venv
assert sys.version_info >= (3, 14)
def work():
    table, found, started = {}, [], time.perf_counter()
    for number in range(40000):
        words = [b"GET", b"key"]
        found.append((table.get(words[1]), len(str(number))))
        if len(found) > 100:
            found.clear()
    return time.perf_counter() - started
print(int(min(work() for _ in range(5)) * 1e6))'

# Succeeds if plyvel is installed, can be built for the interpreter, or it or a fork has a wheel (pyproject.toml).
plyvel_probe='
import importlib.util, os, platform, shlex, subprocess, sys, sysconfig
has_wheel = sys.version_info < (3, 15) and platform.machine() in ("x86_64", "aarch64")
has_wheel = has_wheel and platform.libc_ver()[0] == "glibc"
if not has_wheel and not importlib.util.find_spec("plyvel"):
    compiler = os.environ.get("CXX") or sysconfig.get_config_var("CXX") or "c++"
    command = shlex.split(compiler + " " + os.environ.get("CPPFLAGS", ""))
    command += ["-I" + sysconfig.get_path("include"), "-E", "-x", "c++", "-"]
    subprocess.run(command, input=b"#include <Python.h>\n#include <leveldb/db.h>\n", check=True)'

can_have_plyvel() {
    "$1" -c "$plyvel_probe" >/dev/null 2>&1
}

fail() {
    echo "makoredis needs $1" >&2
    exit 1
}
needs_python="python$version or python3.15 with the venv module on the PATH, or PYTHON= with another one (docs/install.md)"
needs_leveldb="LevelDB's headers and a C++ compiler here, to build plyvel (Debian: apt-get install libleveldb-dev g++)"
needs_leveldb="$needs_leveldb, or python$version on x86_64 or aarch64, for which plyvel has a wheel"

# The usable interpreters on the PATH, one a line.
candidates() (
    IFS=:
    for folder in $PATH; do
        if "$folder/python$version" -c "$probe" >/dev/null 2>&1; then echo "$folder/python$version"; fi
    done | sort -u
)

# The same, fastest first. They take turns, because a shared machine is at times half as fast for a second.
ranked() {
    usable=$(candidates)
    for round in 1 2 3 4; do
        for python in $usable; do
            echo "$("$python" -c "$probe") $python"
        done
    done | sort -n | sort -s -u -k 2 | sort -n | sed 's/^[0-9]* //'
}

if [ -x "$directory/bin/python" ]; then
    "$directory/bin/python" -c "$probe" >/dev/null 2>&1 || fail "Python $version or newer; remove $directory, which is older or broken"
    can_have_plyvel "$directory/bin/python" || fail "$needs_leveldb; or remove $directory to try other interpreters"
    exit 0
fi
if [ -n "${PYTHON:-}" ]; then
    "$PYTHON" -c "$probe" >/dev/null 2>&1 || fail "$needs_python"
    can_have_plyvel "$PYTHON" || fail "$needs_leveldb"
    exec "$PYTHON" -m venv "$directory"
fi
missing=$needs_python
pythons=$(ranked)
[ -n "$pythons" ] || pythons=$(version=3.15 && ranked)
for python in $pythons; do
    if ! can_have_plyvel "$python"; then
        missing=$needs_leveldb
        continue
    fi
    if "$python" -c 'import ensurepip' 2>/dev/null; then
        exec "$python" -m venv "$directory"
    fi
    # Debian's interpreter without its package python3-venv: pip comes from another one.
    for donor in $pythons; do
        if "$donor" -m pip --version >/dev/null 2>&1 && "$python" -m venv --without-pip "$directory" &&
            "$donor" -m pip --disable-pip-version-check --python "$directory/bin/python" install --quiet pip; then
            exit 0
        fi
    done
    rm -rf "$directory"
done
fail "$missing"
