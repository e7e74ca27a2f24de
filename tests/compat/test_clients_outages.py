"""Celery, RQ, BullMQ and Socket.IO come through restarts, a kill, a hung node and cuts.

Every worker is connected to the node that fails, and is idle at that moment. Jobs are pushed at another node during
the fault, and again after it. None of them is in the window of docs/guarantees.md, so all must be done.
"""

import os
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.cluster.processes import Cluster, Node, wait_for
from tests.compat.client_programs import Background, node_packages, python_packages, run_program, write

pytestmark = pytest.mark.long

JOBS = 3
QUEUES = ("celery", "rq", "bullmq")
PROGRAMS = {
    "tasks.py": """
        import os
        from celery import Celery

        app = Celery("tasks", broker=f"redis://127.0.0.1:{os.environ['PORT']}")

        def report(job):
            with open("done", "a") as file:
                print(job, file=file)

        app.task(name="report")(report)
        """,
    "push.py": """
        import os, sys
        import redis, rq, tasks

        queue = rq.Queue(connection=redis.Redis("127.0.0.1", int(os.environ["PORT"])))
        for job in sys.argv[1:]:
            tasks.app.send_task("report", [job])
            queue.enqueue("tasks.report", job)
        """,
    "queues.js": """
        const { Queue, Worker } = require("bullmq");
        const connection = { host: "127.0.0.1", port: Number(process.env.PORT) };
        const jobs = process.argv.slice(2);
        if (jobs.length) {
          const queue = new Queue("jobs", { connection });
          Promise.all(jobs.map((job) => queue.add(job, {}))).then(() => process.exit());
        } else {
          const report = async (job) => require("fs").appendFileSync("done", job.name + "\\n");
          new Worker("jobs", report, { connection }).on("error", (error) => console.log(error.message));
        }
        """,
    "sockets.js": """
        const { Redis } = require("ioredis");
        const publisher = new Redis(Number(process.env.PORT), "127.0.0.1"), subscriber = publisher.duplicate();
        const http = require("http").createServer();
        const adapter = require("@socket.io/redis-adapter").createAdapter(publisher, subscriber);
        const io = require("socket.io")(http, { adapter });
        if (process.argv[2]) {
          subscriber.ping().then(async () => {
            io.emit("news", process.argv[2]);
            console.log(`${(await io.fetchSockets()).length} sockets`);
            process.exit();
          });
        } else {
          http.listen(0, "127.0.0.1", () => {
            const browser = require("socket.io-client")(`http://127.0.0.1:${http.address().port}`);
            browser.on("news", (text) => require("fs").appendFileSync("done", text + "\\n"));
          });
        }
        """,
}


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("programs")
    python_packages(folder, "celery", "rq")
    node_packages(folder, "ioredis", "bullmq@5", "socket.io@4", "socket.io-client@4", "@socket.io/redis-adapter@8")
    for name, text in PROGRAMS.items():
        write(folder, name, text)
    return folder


class Application:
    """The workers of all libraries, and the jobs that they have to do."""

    def __init__(self, cluster: Cluster, programs: Path, folder: Path, stack: ExitStack) -> None:
        self.cluster, self.programs, self.folder = cluster, programs, folder
        self.victim, self.other = cluster.nodes[0], cluster.nodes[-1]
        self.jobs: set[str] = set()
        self.workers: dict[str, Background] = {}
        commands = {
            "celery": [sys.executable, "-m", "celery", "-A", "tasks", "worker", "--concurrency=2"],
            "rq": [sys.executable, "-m", "rq.cli", "worker", "--url", f"redis://127.0.0.1:{self.victim.port}"],
            "bullmq": ["node", str(programs / "queues.js")],
            "socket.io": ["node", str(programs / "sockets.js")],
        }
        for name, words in commands.items():
            (folder / name).mkdir()
            (folder / name / "done").touch()
            self.workers[name] = stack.enter_context(Background(words, folder / name, self._environment(self.victim)))

    def _environment(self, node: Node) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": str(self.programs), "PORT": str(node.port)}

    def _run(self, *words: str) -> str:
        return run_program(list(words), self.programs, self._environment(self.other))

    def _push(self) -> None:
        jobs = [str(len(self.jobs) + at) for at in range(JOBS)]
        self._run(sys.executable, "push.py", *jobs)
        self._run("node", "queues.js", *jobs)
        self.jobs.update(jobs)

    def _wait_until_done(self, name: str, expected: set[str], fault: str) -> None:
        try:
            wait_for(lambda: expected <= {*(self.folder / name / "done").read_text().split()}, f"{name} after {fault}")
        except AssertionError as error:
            error.add_note(self.workers[name].output()[-4000:])
            raise

    def check(self, fault: str) -> None:
        """Checks that every worker goes on and has missed no job. All are idle afterwards."""
        self._push()
        for name in QUEUES:
            self._wait_until_done(name, self.jobs, fault)
        wait_for(lambda: "1 sockets" in self._run("node", "sockets.js", "probe"), f"a subscriber after {fault}")
        self._run("node", "sockets.js", fault)
        self._wait_until_done("socket.io", {fault}, fault)
        wait_for(lambda: self.victim.info("clients")["blocked_clients"] == len(QUEUES), "the workers are idle")

    def suffer(self, fault: str, begin: Callable[[], object], seconds: float, end: Callable[[], object]) -> None:
        begin()
        ends_at = time.monotonic() + seconds
        if self.other is not self.victim:
            time.sleep(1)
            self._push()
        time.sleep(max(0, ends_at - time.monotonic()))
        if self.other is not self.victim and seconds > 6:
            assert "0 sockets" in self._run("node", "sockets.js", "probe")
        end()
        self.check(fault)


@pytest.mark.parametrize(("nodes", "shards"), [(1, 1), (3, 1), (3, 3)])
def test_workers_and_subscribers_go_on(programs: Path, tmp_path: Path, nodes: int, shards: int) -> None:
    cluster = Cluster(tmp_path, nodes, shards=shards, proxied=True)
    with cluster.start(), ExitStack() as stack:
        application = Application(cluster, programs, tmp_path, stack)
        victim, start = application.victim, partial(cluster.start, application.victim)
        application.check("the-start")
        for node in cluster.nodes:
            assert node.stop() == 0
            cluster.start(node)
        application.check("a-rolling-restart")
        application.suffer("a-kill", victim.kill, 2, start)
        application.suffer("a-hang", victim.pause, 10, victim.resume)
        cut, heal = (partial(cluster.cut, victim), cluster.heal) if nodes > 1 else (victim.stop, start)
        for seconds in (5, 45):
            application.suffer(f"a-cut-of-{seconds}-s", cut, seconds, heal)
