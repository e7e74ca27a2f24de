"""What the differential tests leave out where they talk to several nodes or shards (`make test-shards`), and why.

Each reason is a way in which such a server differs from one Redis; docs/compatibility.md has those
that users can see.
A test is named by its file and the start of its name.
"""

IN_PROCESS = {
    "they look into the process": (
        "test_dump.py::test_payloads_are_the_same",
        "test_dump.py::test_large_values_go_both_ways",
        "test_dump.py::test_a_file_that_redis_saved",
        "test_keys.py::test_events",
    ),
}

NODES = {
    "a node of a cluster has a port": ("test_acl.py::test_story[commands, subcommands, categories",),
    "there are replicas to be counted": (
        "test_bad_requests.py::test_answers[transactions",
        "test_client_states.py::test_wait_is_over_when_its_time_is",
        "test_client_states.py::test_who_waits_for_replicas_is_blocked[TIMEOUT",
        "test_scripts_on_a_server.py::test_nothing_waits_in_a_script",
        "test_scripts_on_a_server.py::test_missing_replicas",
    ),
    "parameters, pauses and figures are each node's own": (
        "test_introspection.py::test_parameters_of_filters",
        "test_introspection.py::test_a_pause_holds_writes_and_expiry",
        "test_introspection.py::test_deleting_many_expired_keys",
        "test_keys.py::test_how_often_and_how_long_ago_a_key_was_used",
    ),
    "a message comes when its node has applied it, perhaps behind later replies": (
        "test_pubsub.py::test_what_a_client_publishes_to_itself",
        "test_pubsub.py::test_story[notifications",
        "test_tracking.py::test_story",
    ),
}

SHARDS = {
    "SORT works on a copy, whose encoding alone changes": ("test_random_long.py::test_found[SORT makes a skip list",),
    "invalidations come shard by shard, some in vain": ("test_tracking.py::test_story",),
}


def reason_against(test: str, nodes: int, shards: int, *, is_cold: bool = False) -> str | None:
    """Why a test, by its file's name and its own, is left out with such a server; None: it is not."""
    reasons = (NODES if nodes > 1 else {}) | (SHARDS if shards > 1 else {})
    if reasons or is_cold:
        reasons |= IN_PROCESS
    return next((reason for reason, starts in reasons.items() if test.startswith(starts)), None)
