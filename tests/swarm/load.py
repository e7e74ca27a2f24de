"""Paces the clients of a storm: they work without pauses in a burst around each event, and seldom in between.

A fault that meets no request shows little, and requests far from every fault cost the same CPU time.
"""

from itertools import count
from math import inf

STUCK_SECONDS = 0.2
BURST_BATCHES = (8, 20, 50)
CALM_BATCHES = 4
"""Between the bursts, each client sends about this many batches in a storm."""


class Load:
    def __init__(self, driver, seconds, scale):
        self.driver, self.seconds, self.scale, self.is_on = driver, seconds, scale, True
        self.on_burst = []
        """These functions are called when a burst begins."""
        self.on_hang = lambda node, seconds: None
        """It is called when a node is about to hang within a turn."""
        self._left, self._stirred = 0, driver.new_event()

    def stir(self, rng):
        """Begins or extends a burst, and returns at a random point of it."""
        if self.is_on and not self.driver.is_over_budget():
            self._left = max(self._left, self.scale * rng.choice(BURST_BATCHES))
            for each in self.on_burst:
                each()
            self._wake()
            point, end = self._left * rng.uniform(0.5, 1), self.driver.now() + 0.1
            while self._left > point and self.driver.now() < end:
                self.driver.sleep(self.driver.poll_seconds)

    def pause(self, rng, batches=1):
        """Waits until a client may send again. Returns False once the storm is over."""
        if self.is_on and self._left <= 0:
            self._stirred.wait(rng.expovariate(CALM_BATCHES / self.seconds))
        elif rng.random() < 0.3:
            self.driver.sleep(rng.uniform(0, 0.003))
        self._left -= batches
        return self.is_on and not self.driver.is_over_budget()

    def employ(self, new_client, size, rng, batches):
        """Runs some clients until the storm ends. Each burst adds others in place of those that wait for replies.

        Args:
            new_client: returns a function that sends one batch, or cleans up if it is called with True.
        """
        tasks, busy_since, now, numbers = [], {}, self.driver.now, count()

        def free_count():
            return sum(now() - since < STUCK_SECONDS for since in busy_since.values())

        def work(number, act):
            act = act or new_client()
            while free_count() <= size and self.pause(rng, batches):
                self.driver.sleep(rng.uniform(0, 0.002))
                busy_since[number] = now()
                act(False)
                busy_since[number] = inf
            del busy_since[number]
            act(True)

        def add():
            for _ in range(min(size - free_count(), 3 * size - len(busy_since))):
                busy_since[number := next(numbers)] = inf  # another burst may begin while this client connects
                # A TLS handshake waits for its node, which the task that begins this burst may have paused.
                tasks.append(self.driver.spawn(work, number, None if "tls" in self.driver.plan else new_client()))

        add()
        self.on_burst.append(add)
        for task in tasks:
            task.get()

    def end(self):
        self.is_on = False
        self._wake()

    def _wake(self):
        stirred, self._stirred = self._stirred, self.driver.new_event()
        stirred.set()
