"""Machines for `makoredis init`: each has its own network, /etc, /var/lib, /opt and /usr/local/bin.

`ssh` enters another machine, and `systemctl` notes which units are enabled. `Machine.boot` then plays systemd: it runs
each unit's command as its user, with its environment and its restrictions. `systemctl restart` waits for
`Machine.serve_restarts`.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.cluster.namespaces import Network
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
case $1 in
    is-enabled) [ -e "/etc/enabled/$unit" ] ;;
    enable) touch "/etc/enabled/$unit" ;;
    daemon-reload | reset-failed) ;;
    restart)
        rm -f /etc/restarted && echo "$unit" > /etc/request && mv /etc/request /etc/restart
        until [ -s /etc/restarted ]; do sleep 0.1; done
        exit "$(cat /etc/restarted)" ;;
    *) exit 1 ;;
esac
"""


def _script(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\nset -e\n{text}\n")
    path.chmod(0o755)


class Machine:
    def __init__(self, folder: Path, name: str, namespace: str, hosts: dict[str, str]) -> None:
        self.root, self.name = folder / name, name
        self.services: dict[str, subprocess.Popen[bytes]] = {}
        for each in ("etc/systemd/system", "etc/enabled", "var/lib", "usr/local/bin", "opt"):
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
        for name in {each.name for each in self.path("/etc/enabled").iterdir()} - self.services.keys():
            with (self.root / f"{name}.log").open("ab") as log:
                command = [self.root / "enter", "sh", "-ec", self._start_script(name)]
                self.services[name] = subprocess.Popen(command, cwd="/", stdout=log, stderr=log)

    def serve_restarts(self) -> None:
        """Carries out a waiting `systemctl restart`. As with `Type=notify`, a node has started when it is ready."""
        if not (request := self.path("/etc/restart")).exists():
            return
        name = request.read_text().strip()
        request.unlink()
        old, log = self.services.pop(name), self.root / f"{name}.log"
        old.terminate()
        old.wait(WAIT_SECONDS)
        before = log.read_text().count("ready on")
        self.boot()
        new = self.services[name]
        if "@" in name:
            wait_for(lambda: new.poll() is not None or log.read_text().count("ready on") > before, "the start ends")
        self.path("/etc/restarted").write_text(f"{int(new.poll() is not None)}\n")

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
        with (self.root / "sshd.log").open("wb") as log:
            command = [self.root / "enter", "sh", "-ec", f"mount -t tmpfs none /run; mkdir /run/sshd; exec {server}"]
            self.services["sshd"] = subprocess.Popen(command, cwd="/", stdout=log, stderr=log)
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
        for name in names or [*self.services]:
            process = self.services.pop(name)
            process.send_signal(signal.SIGKILL)
            process.wait()

    def output(self) -> str:
        return "".join(f"--- {self.name}: {log.name}\n{log.read_text()}" for log in sorted(self.root.glob("*.log")))


def machines_of(network: Network, folder: Path, names: str) -> dict[str, Machine]:
    """Returns a machine in each namespace, and `operator` on the bridge."""
    hosts = {name: network.address(number) for number, name in enumerate(names, 1)}
    namespaces = {**dict(zip(names, network.names)), "operator": network.hub}
    mask = os.umask(0o022)
    try:
        return {name: Machine(folder, name, namespace, hosts) for name, namespace in namespaces.items()}
    finally:
        os.umask(mask)
