"""The storm of a short seed: one fault after the other strikes the newest leader, or a busy coordinator.

Independent faults seldom meet a transaction that is undecided, or a leader that has not finished its takeover.
"""

from random import Random
from typing import Any

from tests.swarm.events import When

STRIKES = {"isolate": 4, "lost-tail": 4, "pause": 3, "partition": 2, "transfer": 2, "kill": 1, "power-cut": 3}
STRIKES |= {"pause-in-turn": 3, "stop": 1, "slow-link": 1, "hung-disk": 1, "lost-entries": 4}
"""A chase picks among those of these events that its plan has, by these weights."""


def chase(run: Any, rng: Random) -> None:
    """Plays the strikes. The plan's other events begin at about the same moments."""
    driver, count = run.driver, run.plan["chase"]
    strikes = [name for name in STRIKES if name in run.plan]
    changes = run.rows(When.MEMBERS)
    others = [name for name in run.rows(When.STORM) if name not in STRIKES] * 2 + ["backup"] * ("backup" in run.plan)
    rounds = [(rng.randrange(count), name) for name in others + rng.sample(changes, min(1, len(changes)))]
    for number in range(count):
        if rng.random() < 0.8:
            run.wait(driver.is_led, 2, 0.005)
            driver.sleep(rng.choice((0, 0.02, 0.3)) * rng.random())
        if driver.is_over_budget():
            break
        for at, (due, name) in enumerate(rounds):
            if due == number:
                run.begin_event(name, run.plan.rng(f"{name} {at}"), rng.choice((0.01, 0.01, 1)))
        run.load.stir(rng)
        for name in rng.choices(strikes, [STRIKES[each] for each in strikes]) if strikes else ():
            run.aimed_at = _victim(run, rng)
            run.play_event(name, run.plan.rng(f"strike {number}"))


def _victim(run: Any, rng: Random) -> Any:
    nodes = rng.sample(run.nodes(), len(run.nodes()))
    if rng.random() < 0.35 and run.wait(lambda: any(node.coordinated() for node in nodes), 0.03, 0.0005):
        return max(nodes, key=lambda node: node.coordinated())
    return max(nodes, key=lambda node: (node.leads(), node.elected_at * (rng.random() < 0.8)))
