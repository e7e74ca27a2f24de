"""makobench: TPC-C and other standard workloads for any server that speaks the Redis protocol.

It reaches servers only as a client, starts them only as processes, and imports nothing from makoredis.
In reading order:

* `request`, `target`, `connections`: a prepared request, where it goes, and many of them in flight with retries.
* `database`: bulk commands on top of that, for loading and checking.
* `workloads/`: what to load, what to send, and what must hold afterwards.
* `driver`: closed and open loops in worker processes. `servers`: the servers that makobench starts itself.
* `run`: load, measure, check. `results`: what a run records. `report`, `plots`: tables and pictures of results.
* `suite`: the runs behind docs/performance.md. `followers`: their lag. `scale`, `quota`: more nodes and cores.
* `size`, `watch`: much data, and what operations on it cost.
* `sustained`: the cost of writes over whole checkpoint cycles. `volume`: a simulated slower disk.
* `soak`: a long load with faults, and whether a node's needs keep rising.
* `cache`: the hit rate under `maxmemory`.
* `feature_cases`, `features`: the CPU time of all kinds of use beside redis-server. `costs`: memory.
* `compare`, `sweep`, `sweep_cases`, `dead_weight`: single commands on several nodes, at several sizes, and so on.
* `options`, `cli`: the command.
"""
