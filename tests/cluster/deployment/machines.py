"""Machines for `makoredis init`: each has its own network, /etc, /var/lib, /opt and /usr/local/bin.

`ssh` enters another machine, and `systemctl` keeps each unit's state in a file. A thread plays systemd for each
machine: it runs each unit's command as its user, with its environment and its restrictions.
A service that ends has failed.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from threading import Event, RLock

from tests.cluster.namespaces import Network, Unavailable
from tests.cluster.processes import ROOT, WAIT_SECONDS, wait_for

UID = 64_123
_PYTHON = f"PYTHONPATH={ROOT}:{sysconfig.get_path('platlib')} exec {Path(sys.executable).resolve()}"
"""A virtual environment may link to its interpreter through a home directory, which the units' users cannot enter, or
through /usr/local/bin, which each machine replaces."""
_RESTRICTIONS = {"NoNewPrivileges": "yes", "PrivateTmp": "yes", "ProtectHome": "yes", "ProtectSystem": "strict"}
_PLAYED = {"ExecStart", "User", "EnvironmentFile", "LoadCredential", "StateDirectory", "WorkingDirectory"}
_HARMLESS = re.compile(r"Type|Timeout\w+|Restart\w*|LimitNOFILE|StateDirectoryMode|ReadWritePaths")
_SYSTEMCTL = """
for unit; do :; done
state() { cat "/etc/states/$unit" 2>/dev/null || echo dead; }
become() { echo "$1" > "/etc/states/.$unit" && mv "/etc/states/.$unit" "/etc/states/$unit"; }
settle() { while state | grep -qE 'start|stop'; do sleep 0.1; done; }
case $1 in
    is-enabled | cat) [ -e "/etc/enabled/$unit" ] || { [ "$1" = cat ] && [ -e "/etc/states/$unit" ]; } ;;
    is-failed) [ "$(state)" = failed ] ;;
    show) case $4 in SubState) state ;; NRestarts) echo 0 ;; esac ;;
    enable) touch "/etc/enabled/$unit"; [ "$(state)" = running ] || become start ;;
    disable) rm -f "/etc/enabled/$unit"; become stop; settle ;;
    reset-failed) [ "$(state)" != failed ] || become dead ;;
    restart) become restart; settle; [ "$(state)" = running ] ;;
    daemon-reload) ;;
    *) exit 1 ;;
esac
"""


def _script(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\nset -e\n{text}\n")
    path.chmod(0o755)


class Machine:
    def __init__(self, folder: Path, name: str, network: Network, namespace: str, hosts: dict[str, str]) -> None:
        self.root, self.name = folder / name, name
        self.network, self.namespace, self.address = network, namespace, hosts.get(name, "")
        self.services: dict[str, subprocess.Popen[bytes]] = {}
        self._starts: dict[str, int] = {}
        """By service, how long its log was at its last start."""
        self._lock = RLock()
        for each in ("etc/systemd/system", "etc/enabled", "etc/states", "var/lib", "usr/local/bin", "opt"):
            (self.root / each).mkdir(parents=True)
        etc, programs = self.root / "etc", self.root / "usr/local/bin"
        (etc / "passwd").write_text(f"root:x:0:0::/root:/bin/sh\nmakoredis:x:{UID}:{UID}::/nonexistent:/bin/false\n")
        (etc / "group").write_text(f"root:x:0:\nmakoredis:x:{UID}:\n")
        (etc / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
        (etc / "hosts").write_text("".join(f"{address} {host}\n" for host, address in hosts.items()))
        shutil.copy("/etc/ld.so.cache", etc)
        for program, function in (("makoredis", "main"), ("makoctl", "makoctl")):
            _script(programs / program, f'{_PYTHON} -c "from makoredis.__main__ import *; exit({function}())" "$@"')
        _script(programs / "python", f'{_PYTHON} "$@"')
        _script(programs / "systemctl", _SYSTEMCTL)
        _script(programs / "journalctl", f'for unit; do :; done; tail "{self.root}/$unit.log"')
        _script(programs / "ssh", f'[ "$1" = -- ]\nexec "{folder}/${{2#*@}}/enter" sh -c "$3"')
        binds = "; ".join(f"mount --bind {self.root}/{each} /{each}" for each in ("etc", "var/lib", "usr/local/bin"))
        if (python := Path(sys.base_prefix).resolve()).is_relative_to("/opt"):
            (self.root / python.relative_to("/")).mkdir(parents=True)
            binds += f"; mount --bind {python} {self.root}{python}"
        binds += f"; mount --rbind {self.root}/opt /opt"
        inside = shlex.quote(f'set -e; {binds}; exec env -i PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin "$@"')
        _script(self.root / "enter", f'exec ip netns exec {namespace} unshare --mount sh -c {inside} - "$@"')

    def path(self, name: str) -> Path:
        return self.root / name.lstrip("/")

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = [self.root / "enter", *map(str, words)]
        return subprocess.run(command, cwd=self.root, capture_output=True, text=True, timeout=4 * WAIT_SECONDS)

    def boot(self) -> None:
        """Starts the enabled units that are not running."""
        with self._lock:
            for name in {each.name for each in self.path("/etc/enabled").iterdir()} - self.services.keys():
                self.start(name, "sh", "-ec", self._start_script(name))

    def start(self, name: str, *words: object) -> None:
        """Runs a command as a service."""
        with self._lock, (self.root / f"{name}.log").open("ab") as log:
            self._starts[name] = log.tell()
            command = [self.root / "enter", *map(str, words)]
            self.services[name] = subprocess.Popen(command, cwd="/", stdout=log, stderr=log)
            self._become(name, "start")

    def state(self, name: str) -> str:
        return self.path(f"/etc/states/{name}").read_text().strip()

    def _become(self, name: str, state: str) -> None:
        self.path("/etc/states/.new").write_text(f"{state}\n")
        self.path("/etc/states/.new").replace(self.path(f"/etc/states/{name}"))

    def supervise(self) -> None:
        """Does what `systemctl` has requested. As with `Type=notify`, a node has started when it is ready."""
        with self._lock:
            for name in [each.name for each in self.path("/etc/states").glob("[!.]*")]:
                state, process = self.state(name), self.services.get(name)
                if state in ("stop", "restart") and process is not None:
                    process.terminate()
                    self.services.pop(name).wait(WAIT_SECONDS)
                elif state == "stop":
                    self._become(name, "dead")
                elif state in ("start", "restart") and process is None:
                    self.start(name, "sh", "-ec", self._start_script(name))
                elif process is not None and process.poll() is not None:
                    self.kill(name)
                elif state == "start" and ("@" not in name or b"ready on" in self._log_of_start(name)):
                    self._become(name, "running")

    def _log_of_start(self, name: str) -> bytes:
        return (self.root / f"{name}.log").read_bytes()[self._starts[name] :]

    def use_openssh(self, key: Path) -> None:
        """Replaces the stand-in for `ssh`, and runs `sshd` in this machine's network. All machines share one key."""
        etc = self.path("/etc")
        with (etc / "passwd").open("a") as users:
            users.write(f"sshd:x:{UID + 1}:{UID + 1}::/run/sshd:/bin/false\n")
        (etc / "known_hosts").write_text(f"* {key.with_suffix('.pub').read_text()}")
        client = f"-F none -i {key} -o UserKnownHostsFile=/etc/known_hosts -o BatchMode=yes"
        _script(self.path("/usr/local/bin/ssh"), f'exec /usr/bin/ssh {client} "$@"')
        server = (
            f"/usr/sbin/sshd -De -f none -h {key} -o AuthorizedKeysFile={key}.pub -o StrictModes=no -o PidFile=none"
        )
        self.start("sshd", "sh", "-ec", f"mount -t tmpfs none /run; mkdir /run/sshd; exec {server}")
        wait_for(lambda: "listening" in (self.root / "sshd.log").read_text(), "sshd listens")

    def _start_script(self, name: str) -> str:
        template, at, instance = name.partition("@")
        text = self.path(f"/etc/systemd/system/{template}{at}.service").read_text().replace("%i", instance)
        unit = dict(re.findall(r"(?m)^(\w+)=(.*)", text.partition("[Service]")[2].partition("[Install]")[0]))
        assert _RESTRICTIONS.items() <= unit.items()
        assert all(map(_HARMLESS.fullmatch, unit.keys() - _PLAYED - _RESTRICTIONS.keys())), "a directive is not played"
        state, user = f"/var/lib/{unit['StateDirectory']}", unit["User"]
        assert user != "root"
        variables = dict(re.findall(r"(?m)^(\w+)=(.*)", self.path(unit["EnvironmentFile"].lstrip("-")).read_text()))
        variables |= {"STATE_DIRECTORY": state, "CREDENTIALS_DIRECTORY": "/var/tmp/credentials"}
        lines = [f"install -d -o {user} -m 700 {state}", "mount -t tmpfs none /var/tmp"]
        if credential := unit.get("LoadCredential"):
            key, file = credential.split(":")
            lines.append(f"install -D -o {user} -m 400 {file} /var/tmp/credentials/{key}")
        # The sources may lie in /tmp or in a home, so those become read-only instead of empty.
        lines += [f"mount --bind {path} {path}" for path in (state, *unit.get("ReadWritePaths", "").split(), "/tmp")]
        lines += [f"mount -o remount,bind,ro {path}" for path in ("/etc", "/var/lib", "/tmp", "/")]
        lines += [f"export {key}={shlex.quote(value)}" for key, value in variables.items()]
        as_user = f"setpriv --reuid {user} --regid {user} --clear-groups --no-new-privs"
        return "\n".join([*lines, f"cd {unit.get('WorkingDirectory', '/')}", f"exec {as_user} {unit['ExecStart']}"])

    def kill(self, *names: str) -> None:
        with self._lock:
            for name in names or [*self.services]:
                process = self.services.pop(name)
                process.kill()
                process.wait()
                self._become(name, "failed")

    def output(self) -> str:
        return "".join(f"--- {self.name}: {log.name}\n{log.read_text()}" for log in sorted(self.root.glob("*.log")))


@contextmanager
def running_machines(folder: Path, names: Sequence[str]) -> Iterator[dict[str, Machine]]:
    """Yields a machine for each name, and `operator` on their bridge. Raises: Unavailable."""
    if not all(map(shutil.which, ("unshare", "setpriv", "useradd"))):
        raise Unavailable("needs unshare, setpriv and useradd")
    with Network(len(names)) as network:
        hosts = {name: network.address(number) for number, name in enumerate(names, 1)}
        namespaces = {**dict(zip(names, network.names)), "operator": network.hub}
        mask = os.umask(0o022)
        try:
            made = {name: Machine(folder, name, network, namespace, hosts) for name, namespace in namespaces.items()}
        finally:
            os.umask(mask)
        as_user = ("setpriv", "--reuid", UID, "--regid", UID, "--clear-groups")
        if (done := made[names[0]].run(*as_user, "python", "-c", f"open('{ROOT}/setup.py')")).returncode:
            raise Unavailable(f"needs mount namespaces, and sources that other users can read: {done.stderr}")
        with _systemd([*made.values()]):
            yield made


@contextmanager
def _systemd(machines: list[Machine]) -> Iterator[None]:
    def supervise(machine: Machine) -> None:
        while not is_done.wait(0.1):
            machine.supervise()

    is_done = Event()
    with ThreadPoolExecutor(len(machines)) as pool:
        threads = [pool.submit(supervise, machine) for machine in machines]
        try:
            yield
        finally:
            is_done.set()
            pool.shutdown()
            for machine in machines:
                machine.kill()
                print(machine.output())
            for thread in threads:
                thread.result()
