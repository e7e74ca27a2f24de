"""What may hold a request back on its client's node. `request.deadlines` bounds each of these waits.

* `long_requests` sends large values to the followers first
* `recovery` waits for the functions and indexes after a restart, and for the replicas of a new cluster
* `fences` keeps a write that was given up from running behind the later commands of its connection
* `stalls` logs the requests that wait for long
* `rechecks` repeats the admission of a request when users, a standby's mark or a pause may have changed
"""
