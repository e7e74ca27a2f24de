"""Producers push jobs, and workers block for them, for long. Some workers lose patience and vanish.

No job comes twice, and no worker sleeps beside a job. A job may be missing only if a pop whose reply is lost can have
taken it: one job for each such pop, which was pushed before that worker's lease had ended.
"""

from contextlib import closing
from itertools import count
from math import inf
from random import Random
from typing import Any, NamedTuple

from tests.swarm.appends import has_only_numbers, lists_of
from tests.swarm.connection import Connection, Unavailable, try_to_ask
from tests.swarm.contents import Contents
from tests.swarm.replies import Error

LEASE_SECONDS = 0.5
"""A leader knows within this time that a worker has gone, or that its node is silent."""
SLEEP_SECONDS, CALM_SECONDS = 1.5, 3
"""A worker may stay blocked beside a job for the first time, once the last fault is over for the second."""
OUTAGES = ("CLUSTERDOWN", "TRYAGAIN", "LOADING")
"""Workers take these errors for fatal, so a pop has to wait or lose its connection instead."""
DELAYS = ("slow-link", "lost-tail", "partition", "starve", "slow-disk", "hung-disk", "full-disk", "disconnect")
DELAYS += ("narrow-link", "lost-entries")
"""With these faults a node is still heard, while the news that its worker has gone is late."""


class Job(NamedTuple):
    key: str
    sent: float
    acknowledged: float = inf


class Queues:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng, self.family, self.began = run, rng, run.clients.new_family(), run.driver.now()
        self.keys = [f"{self.family}:{{{tag}}}queue" for tag in rng.sample("abc", rng.randint(1, 3))]
        self.done = f"{self.family}:{{{rng.choice('abc')}}}done"
        self.numbers, self.jobs, self.taken, self.moved = count(1), dict[int, Job](), list[int](), list[int]()
        self.lost_pops: list[tuple[float, list[str]]] = []
        """Each has the time up to which it may have taken a job, and its keys."""
        self.blocked: dict[Connection, tuple[float, list[str]]] = {}
        """Each worker that waits has the time of its pop, and its keys."""
        self.is_slack = rng.random() < 0.5
        """Then jobs are rare, and workers give up only the pops that they sent in a calm, which excuse little."""

    def work(self) -> None:
        run = self.run
        producers = run.driver.spawn(run.load.employ, lambda: self._push, 1, self.rng, 1)
        for task in [producers, *(run.driver.spawn(self._serve, producers) for _ in range(self.rng.choice((3, 8))))]:
            task.get()

    def _push(self, is_last: bool) -> None:
        if is_last:
            return
        self.run.driver.sleep(self.rng.uniform(0, 1.5) * self.is_slack)
        run, key, number, sent = self.run, self.rng.choice(self.keys), next(self.numbers), self.run.driver.now()
        push = f"RPUSH {key} {number}"
        forms = [push], ["MULTI", push, f"LLEN {self.done}", "EXEC"]
        words = self.rng.choice((*forms, [f"EVAL return(redis.call('RPUSH',KEYS[1],{number})) 1 {key}"]))
        self.jobs[number] = Job(key, sent)
        with closing(Connection(run.any_node(self.rng))) as connection:
            try:
                if "Error(" not in repr(connection.ask(*words)):
                    self.jobs[number] = Job(key, sent, run.driver.now())
            except Unavailable:
                run.driver.sleep(0.03)

    def _serve(self, producers: Any) -> None:
        run, rng = self.run, self.rng
        while run.load.is_on:
            with closing(Connection(run.any_node(rng))) as connection:
                while run.load.is_on and connection.socket is not None and self._pop(connection, producers):
                    run.driver.sleep(rng.choice((0, 0.05)) * rng.random())
            run.driver.sleep(rng.uniform(0.02, 0.3))

    def _pop(self, connection: Connection, producers: Any) -> bool:
        """Blocks for one job. Returns whether the connection can be used again."""
        run, rng, sent = self.run, self.rng, self.run.driver.now()
        is_move, seconds = rng.random() < 0.3, rng.choice((0, 0, 0.2, 2))
        keys = rng.sample(self.keys, 1 if is_move else rng.randint(1, len(self.keys)))
        pop = f"BLMOVE {keys[0]} {self.done} LEFT RIGHT" if is_move else f"BLPOP {' '.join(keys)}"
        is_calm, reply = not run.excuses.has_met((), sent), ...
        connection.send([f"{pop} {seconds}"])
        self.blocked[connection] = sent, keys
        try:
            reply = connection.receive(0.1)
            is_calm &= not run.excuses.has_met((), sent) and not run.driver.has_elected_since(sent)
            end = sent + rng.choice((inf, 0.7, 2)) * rng.uniform(0.1, 1) if is_calm or not self.is_slack else inf
            while reply is ... and not producers.dead and run.driver.now() < end:
                reply = connection.receive(0.1)
            if reply is ... and end == inf:
                reply = self._await_last_job(connection, keys)
        except Unavailable as error:
            run.excuses.require("lost connection", connection.opened, error, connection)
            is_calm = False
        if isinstance(reply, (bytes, list)):
            self._check_sleepers(self.jobs.get(int(reply if is_move else reply[1])))
        del self.blocked[connection]
        if reply is ...:
            self.lost_pops += [(run.driver.now() + LEASE_SECONDS if is_calm else inf, keys)] * (not is_move)
            return False
        if isinstance(reply, Error):
            assert reply.code not in OUTAGES and run.excuses.is_refusal(reply, sent), f"a pop failed: {reply}"
            return False
        if reply is None:
            assert 0 < seconds < run.driver.now() - sent + 0.06, f"a pop has timed out early: {pop} {seconds} at {sent}"
        else:
            self.moved.append(int(reply)) if is_move else self.taken.append(int(reply[1]))
            run.succeeded["jobs"] += 1
        return True

    def _check_sleepers(self, job: Job | None) -> None:
        """Checks that no worker has slept beside a job that has just been taken. A later push or pop hides that."""
        run = self.run
        since = run.driver.now() - SLEEP_SECONDS * run.driver.stretch
        is_calm = not (run.excuses.has_met((), since - CALM_SECONDS) or run.driver.has_elected_since(since - 1))
        for connection, (sent, keys) in self.blocked.items() if job and job.acknowledged < since and is_calm else ():
            assert sent > since or job.key not in keys, f"a worker has slept beside a job: at {connection}, {job}"

    def _await_last_job(self, connection: Connection, keys: list[str]) -> Any:
        """Returns the reply of a worker that is still blocked after the storm, or `...` if its queues are empty."""
        end = self.run.driver.now() + 60
        while (reply := connection.receive(0.1)) is ...:
            if try_to_ask(self.run.any_node(self.rng), f"EXISTS {' '.join(keys)}") == 0:
                return connection.receive(0.1)
            assert self.run.driver.now() < end, f"a worker sleeps beside a job: at {connection}, on {keys}"
        return reply

    def settle(self, contents: Contents) -> None:
        run, final = self.run, lists_of(contents.families[self.family])
        found = [*self.taken, *(number for values in final.values() for number in values)]
        assert len({*found}) == len(found) and {*found} <= {*self.jobs}, f"a job exists twice: {self.taken}, {final}"
        assert sorted(self.moved) == sorted({*self.moved} & {*final.get(self.done, ())}), f"a move is lost: {final}"
        missing = [job for number, job in self.jobs.items() if job.acknowledged < inf and number not in found]
        takers: dict[int, Job] = {}
        for job in missing:
            assert self._assign(job, takers, set()), f"a job is lost: {job}, beside the lost pops {self.lost_pops}"
            run.excuses.grant("job lost with its worker")
        run.history.adopt(contents, [self.family], self.began, self._judge_copy)

    def _assign(self, job: Job, takers: dict[int, Job], tried: set[int]) -> bool:
        """Finds a lost pop for a missing job, by an augmenting path of a bipartite matching."""
        for at, (end, keys) in enumerate(self.lost_pops):
            if at not in tried and job.key in keys and (job.sent <= end or self.run.excuses.has_met(DELAYS, end - 2)):
                tried.add(at)
                if at not in takers or self._assign(takers[at], takers, tried):
                    takers[at] = job
                    return True
        return False

    def _judge_copy(self, found: dict, final: dict, since: float, until: float) -> str:
        if not found.keys() <= {(0, key.encode()) for key in (*self.keys, self.done)} or not has_only_numbers(found):
            return "it has something other than the queues and their jobs"
        numbers = [number for values in lists_of(found).values() for number in values]
        is_right = len({*numbers}) == len(numbers) and all(
            each in self.jobs and self.jobs[each].sent <= until for each in numbers
        )
        return "" if is_right else f"it has a job twice, or too early: {lists_of(found)}"
