"""Work that is deferred to the next turn."""

import trio
import trio.testing


async def test_it_wakes_a_sleeping_reactor(server):
    """The timer's turns defer too, and no event may follow them."""
    done = trio.Event()
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.reactor.run)
            await trio.testing.wait_all_tasks_blocked(0.05)
            server.clients.defer(done.set)
            await done.wait()
            nursery.cancel_scope.cancel()
