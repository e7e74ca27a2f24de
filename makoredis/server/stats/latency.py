"""LATENCY: spikes above `latency-monitor-threshold`, per event. docs/troubleshooting.md explains the events."""

from collections import deque

from makoredis.server.turn.clock import TurnClock

SAMPLES_PER_EVENT = 160
RECENT_SECONDS = 60
"""LATENCY DOCTOR ranks the events by their spikes within this time."""
KEY_BYTES_MAX = 128
_COMMAND = "A command held the node. SLOWLOG GET has its arguments; read a large key in pieces, with HSCAN or a range."
_ADVICE = {
    "command": _COMMAND,
    "fast": _COMMAND,
    "cpu": "The node waited for a CPU. Look for other processes on its cores, and for a container's CPU limit.",
    "disk": "The disk was slow to sync. Look for other users of the disk, and for a limit on its IOPS.",
    "peer": "That node responded slowly. Run LATENCY DOCTOR there; if it finds nothing, check the network.",
    "lock": "Requests waited for a lock. Spread a hot key's load, or keep its transactions in one shard by a hash tag.",
}
"""By the first word of an event."""
_JOB_ADVICE = "Background work held the node. Look for a very large value, a burst of evictions, or a starved CPU."


def quoted(key: bytes) -> str:
    """Returns the start of a key as one line of ASCII."""
    return repr(key[:KEY_BYTES_MAX])[1:] + "..." * (len(key) > KEY_BYTES_MAX)


class LatencyMonitor:
    """Events and their latest spikes: (seconds of `TurnClock.steady`, milliseconds)."""

    def __init__(self, clock: TurnClock) -> None:
        self._clock = clock
        self.threshold_ms = 0
        """0 = off."""
        self._events: dict[str, deque[tuple[int, int]]] = {}
        self._highest: dict[str, int] = {}
        self._subjects: dict[str, str] = {}
        """By event, the command or key of its latest spike."""

    def note(self, event: str, milliseconds: int, subject: str = "") -> None:
        """Records something that has held up all clients, if it reaches the threshold. Several spikes in one second
        count as their highest."""
        if not milliseconds >= self.threshold_ms > 0:
            return
        at = int(self._clock.steady)
        samples = self._events.setdefault(event, deque(maxlen=SAMPLES_PER_EVENT))
        if samples and samples[-1][0] == at:
            if samples[-1][1] >= milliseconds:
                return
            samples.pop()
        samples.append((at, milliseconds))
        self._subjects[event] = subject
        self._highest[event] = max(self._highest.get(event, 0), milliseconds)

    def latest(self) -> list[tuple[str, tuple[int, int, int]]]:
        """Per event: when, how long, and the longest ever."""
        return [(name, (*self.history(name)[-1], self._highest[name])) for name in self._events]

    def history(self, event: str) -> list[tuple[int, int]]:
        return [(at + self._clock.stepped_seconds, ms) for at, ms in self._events.get(event, ())]

    def reset(self, events: list[str]) -> int:
        """Forgets these events, or all. Returns how many there were."""
        names = self._events.keys() & (events or self._events)
        for name in names:
            del self._events[name], self._highest[name], self._subjects[name]
        return len(names)

    def graph(self, event: str) -> str:
        """One bar per spike, scaled to eight lines."""
        samples = self.history(event)
        low, high = min(ms for _, ms in samples), max(ms for _, ms in samples)
        head = f"{event} - high {high} ms, low {low} ms (all time high {self._highest[event]} ms)\n"
        rule = "-" * 80 + "\n"
        heights = [1 + round(7 * (ms - low) / max(1, high - low)) for _, ms in samples]
        rows = ["".join("#" if height >= level else " " for height in heights) for level in range(8, 0, -1)]
        return head + rule + "\n".join(row.rstrip() for row in rows) + "\n"

    def report(self) -> str:
        """What LATENCY DOCTOR says."""
        if not self.threshold_ms:
            return (
                "I'm sorry, Dave, I can't do that. Latency monitoring is disabled in this Redis instance. You may use "
                '"CONFIG SET latency-monitor-threshold <milliseconds>." in order to enable it.\n'
            )
        if not self._events:
            return (
                "Dave, no latency spike was observed during the lifetime of this Redis instance, not in the slightest "
                "bit. I honestly think you ought to sit down calmly, take a stress pill, and think things over.\n"
            )
        return "".join(map(self._finding, sorted(self._events, key=self._weight, reverse=True)))

    def _weight(self, event: str) -> tuple[int, int]:
        """A cause that returns every second outranks one long spike, and old spikes come last."""
        since = self._clock.steady - RECENT_SECONDS
        return sum(ms for at, ms in self._events[event] if at >= since), self._highest[event]

    def _finding(self, event: str) -> str:
        samples, subject = self._events[event], self._subjects[event]
        at, ms = samples[-1]
        return (
            f"{event}: {len(samples)} latency spikes (worst {self._highest[event]} ms).\n"
            f"  The latest took {ms} ms, {int(self._clock.steady) - at} s ago{subject and ': '}{subject}.\n"
            f"  {_ADVICE.get(event.partition('-')[0], _JOB_ADVICE)}\n"
        )
