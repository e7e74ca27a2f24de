"""Transactions run in place for clients of the leader's node, as in the server (`makoredis.server.execute`)."""

from collections.abc import Callable, Iterable, Sequence

from makoredis.txn.dedup.records import JointAnswers, RequestRecord
from makoredis.txn.gate import Gate
from makoredis.txn.messages import Part
from makoredis.txn.shard.participant import Participant
from tests.sim.txn.workload import program


class Waiter:
    """A reply at its gate."""

    def __init__(self, show: Callable[[], None], ask: Callable[[], None]) -> None:
        self.show = show
        self.ask = ask
        """Has the request asked as others are, under the same name."""

    def release(self) -> None:
        self.show()


def run_in_place(participant: Participant, part: Part, request: RequestRecord) -> tuple[bytes, Gate | None] | None:
    """Results, and what they wait for. None: it has to queue behind locks, or watches keys."""
    names = [(lock.db, lock.key) for lock in part.locks if lock.key is not None]
    is_exclusive = any(lock.is_exclusive for lock in part.locks)
    in_place = participant.in_place
    if part.watches or not in_place.is_free(names, is_exclusive=is_exclusive):
        return None
    access = in_place.access
    access.now_ms = participant.now_us // 1000
    results = program(access, part.operation)
    if access.effects:
        participant.clock.observe(part.after_ts)
        return results, in_place.commit(names, request.answered(results))
    if in_place.must_log(names):
        participant.clock.observe(part.after_ts)
        return results, in_place.commit(names)
    return results, in_place.gate_of(names)


def is_alone(part: Part) -> bool:
    """Whether a request is never run together with others'."""
    return bool(part.watches) or not any(lock.is_exclusive for lock in part.locks)


def run_together(
    participant: Participant, asked: Sequence[tuple[Part, RequestRecord]]
) -> tuple[list[bytes], Gate] | None:
    """Writes of several clients as one transaction, as in the server.

    Returns: their results, and the gate of all. None: they have to be run one by one.
    """
    names = [(lock.db, lock.key) for part, _ in asked for lock in part.locks if lock.key is not None]
    in_place = participant.in_place
    if len(asked) < 2 or not in_place.is_free(names, is_exclusive=True):
        return None
    access = in_place.access
    access.now_ms = participant.now_us // 1000
    results = [program(access, part.operation) for part, _ in asked]
    participant.clock.observe(max(part.after_ts for part, _ in asked))
    records = [request.answered(each) for (_, request), each in zip(asked, results)]
    return results, in_place.commit(names, others=joint(records))


def run_elsewhere(
    participant: Participant, asked: Sequence[tuple[Part, RequestRecord]]
) -> tuple[list[bytes | None], Gate | None] | None:
    """The same for a batch from another node, all reads or all writes. A late copy is dropped, and has no result."""
    names = [(lock.db, lock.key) for part, _ in asked for lock in part.locks if lock.key is not None]
    is_exclusive = any(lock.is_exclusive for part, _ in asked for lock in part.locks)
    in_place = participant.in_place
    if not in_place.is_free(names, is_exclusive=is_exclusive):
        return None
    access = in_place.access
    access.now_ms = participant.now_us // 1000
    admitted = [in_place.admit(request.incarnation, request.session, request.sequence) for _, request in asked]
    results = [program(access, part.operation) if runs else None for (part, _), runs in zip(asked, admitted)]
    if not access.effects and not in_place.must_log(names):
        access.notices = []
        return results, in_place.gate_of(names)
    participant.clock.observe(max(part.after_ts for part, _ in asked))
    records = [request.answered(each) for (_, request), each in zip(asked, results) if each is not None]
    return results, in_place.commit(names, others=joint(records) if access.effects else None)


def joint(records: Sequence[RequestRecord]) -> JointAnswers:
    """Several clients' answers as one record."""
    assert all(each.acknowledged == each.sequence - 1 and not each.earlier for each in records)
    [incarnation] = {each.incarnation for each in records}
    sessions, sequences = [each.session for each in records], [each.sequence for each in records]
    return JointAnswers(incarnation, sessions, sequences, [each.reply for each in records])


def wait_at(gate: Gate | None, waiter: Waiter) -> None:
    """Shows a reply when its gate opens."""
    if gate is None or gate.is_open:
        waiter.show()
    else:
        gate.waiters.append(waiter)


def ask_again(gates: Iterable[Gate]) -> None:
    """Whoever waits at these gates waits in vain."""
    for gate in gates:
        for waiter in gate.waiters:
            if isinstance(waiter, Waiter):
                waiter.ask()
