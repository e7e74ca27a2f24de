"""makobench's TPC-C as a step of a `shards_workload`, with its audit."""

import threading
from hashlib import sha1

import hiredis

from makobench.workloads.base import Outcomes
from makobench.workloads.tpcc.workload import Tpcc

TPCC = Tpcc(warehouses=3, scale=0.002)
TEXTS = {sha1(text.encode()).hexdigest().encode(): text for text in TPCC.scripts}


class TpccLoad:
    def __init__(self, node):
        self.node, self.outcomes = node, Outcomes()
        self._requests, self._lock = TPCC.requests(1), threading.Lock()
        self.read("loading", TPCC.rows())

    def read(self, step, requests):
        """As makobench's `Database` does."""
        requests = list(requests)
        with self.node.client(single_connection_client=True) as client:
            client.connection.send_packed_command([b"".join(each.data for each in requests)])
            return iter([[client.connection.read_response() for _ in range(each.replies)][-1] for each in requests])

    def step(self, work, client, rng, process):
        """One transaction, with the script's text, because a restart empties a node's cache."""
        with self._lock:
            request = next(self._requests)
            self.outcomes.in_doubt[request.kind] += 1
        reader = hiredis.Reader()
        reader.feed(request.data)
        _, digest, *words = reader.gets()
        client.execute_command("EVAL", TEXTS[digest], *words)
        with self._lock:
            self.outcomes.in_doubt[request.kind] -= 1
            self.outcomes.acknowledged[request.kind] += 1

    def violations(self):
        return {condition: text for condition, text in TPCC.check(self, self.outcomes).items() if text}
