"""The keepalive process of a simulated node. It runs only during `Process.work`, with the real decisions."""

from makoredis.cluster.net.keepalives import Keepalives
from makoredis.cluster.net.watcher import PERIODS_PER_TIMEOUT, Watch


class SimulatedKeepalives(Keepalives):
    def __init__(self, process, timeout_seconds):
        super().__init__(timeout_seconds, lambda: 0.0, process.log)
        self.clock = process.world.clock
        self.period_seconds = timeout_seconds / PERIODS_PER_TIMEOUT

    def tick(self):
        """No process is started."""

    def watch(self, until_us):
        """The node uses CPU time, and does not tick, until then."""
        watch, period_us = Watch(self.period_seconds), int(1e6 * self.period_seconds)

        def look():
            keepalive = watch.look(False, self.period_seconds, bool(self.mark[0]))
            for sock in self._sockets.values() if keepalive else ():
                if not sock.error and sock.other is not None:
                    sock.send(keepalive)
                    sock.other._notify()

        for at_us in range(2 * period_us, until_us - self.clock.now, period_us):  # the first period has had a tick
            self.clock.after(at_us, look)
