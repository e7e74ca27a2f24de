"""Paces the clients of a storm: they work without pauses in a burst around each event, and seldom in between.

A fault that meets no request shows little, and requests far from every fault cost the same CPU time.
"""

BURST_BATCHES = (8, 20, 50)
CALM_BATCHES = 4
"""Between the bursts, each client sends about this many batches in a storm."""


class Load:
    def __init__(self, driver, seconds, scale):
        self.driver, self.seconds, self.scale, self.is_on = driver, seconds, scale, True
        self.on_burst = list
        """It is called when a burst begins."""
        self._left, self._stirred = 0, driver.new_event()

    def stir(self, rng):
        """Begins or extends a burst, and returns at a random point of it."""
        if self.is_on:
            self._left = max(self._left, self.scale * rng.choice(BURST_BATCHES))
            self.on_burst()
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
        return self.is_on

    def end(self):
        self.is_on = False
        self._wake()

    def _wake(self):
        stirred, self._stirred = self._stirred, self.driver.new_event()
        stirred.set()
