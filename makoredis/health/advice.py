"""The kinds of reasons for a health verdict, each with its consequence and its next step.

The console, `makoctl health` and the alerts all show these sentences. They name no node, shard or key.
"""

from enum import Enum


class Cause(Enum):
    """A kind of reason. Its name is a label of the metrics, and travels in reports."""

    NO_MEMBER = (
        "This node serves no data.",
        "Add it with `makoctl add`, or ask a member for the cluster's health.",
    )
    NODE_REFUSES = (
        "This node takes no writes, so that no data is overwritten.",
        "Read its log, and docs/recovery.md. Do not delete its directory.",
    )
    NO_MAJORITY = (
        "Commands on the keys of these shards fail. Nothing is lost while the missing nodes have their disks.",
        "Run `makoctl health` at other nodes, because a node that is cut off from them reports this too. "
        "Start or reconnect the missing nodes. Only if they are gone for good, run `makoctl recover --lost IDS`.",
    )
    NO_LEADER = (
        "Commands on the keys of these shards wait for an election, which usually takes under a second.",
        "If this lasts, run `makoctl health` at other nodes: this one may be cut off from them.",
    )
    NO_DISK_SPACE = (
        "These shards refuse writes. Reads and deletions work.",
        "Free or add disk space, or delete keys.",
    )
    BLOCKING_SCRIPT = (
        "That node's clients get BUSY, and commands on the keys of the shards that it leads wait.",
        "Run `makoctl each SCRIPT KILL`, or `FUNCTION KILL` for a function. A script that has written cannot be "
        "killed: send that node SIGTERM, which rolls the script back, and start it again.",
    )
    FEW_FOLLOWERS = (
        "Writes get NOREPLICAS. Reads work.",
        "Start the missing nodes, or lower min-replicas-to-write with CONFIG SET.",
    )
    NEW_CLUSTER = (
        "Writes get NOREPLICAS, because a new cluster would keep them on fewer disks than it was asked to.",
        "Start the other nodes, and read their logs: each must reach the others' peer ports. "
        "To begin with fewer replicas, lower `replication_factor` with `makoctl set`.",
    )
    NODE_DOWN = (
        "The other nodes still serve all data. Clients of a node that is down have to connect to another.",
        "Start it with its usual command; `--node` takes its name or its id. "
        "If it is lost, add a new node, and then run `makoctl remove ID`.",
    )
    NODE_MISSING = (
        "A node that is down does not count towards any majority.",
        "Start it with its usual command; `--node` takes its name or its id.",
    )
    NODE_UNREACHABLE = (
        "Other nodes still work with it. This node's clients may wait until the leaders have moved.",
        "Check the network between the two nodes, and the peer port's firewall.",
    )
    NODE_WORKING = (
        "Its clients, and commands on the keys of the shards that it leads, wait until that ends.",
        "Afterwards, read SLOWLOG GET there. If it lasts, the verdict names a script after busy-reply-threshold.",
    )
    NODE_NOT_VOTING = (
        "This node does not count towards a majority.",
        "Stop no other node. Read this node's log, and docs/recovery.md.",
    )
    DAMAGE = (
        "One copy of some data cannot be relied on. Commands fail only on a key that has no sound copy.",
        "Stop no other node, and check the disk. If no repair ends by itself, follow docs/recovery.md.",
    )
    SLOW_NODE = (
        "Its own clients are slow. Other nodes take over its leaderships.",
        "Run LATENCY DOCTOR there, and see docs/troubleshooting.md.",
    )
    CERTIFICATE = (
        "New TLS connections to or from that node fail. Open ones stay.",
        "Renew the certificate, and replace its file on that node.",
    )
    NODE_PROBLEM = (
        "The node may fall behind, or take long to restart.",
        "Read that node's log, and check its free disk space.",
    )
    DISK_FULL = (
        "Such a node stores no new writes, and leads no shard that another node can lead.",
        "Free or add disk space there. The node then catches up by itself.",
    )
    STANDBY = (
        "A promotion now would lack the source's latest writes.",
        "Check that `makoredis follow` runs, and read its output. Repeat an unfinished `makoctl switchover`. "
        "After `makoctl go-back`, stop this cluster.",
    )
    UNFINISHED_COPY = (
        "Keys may be missing, and clients may get LOADING.",
        "Wait for the tool that copies. If it has ended, do as the reason says.",
    )
    OUT_OF_MEMORY = (
        "Writes that add data get OOM. Reads and deletions work.",
        "Raise maxmemory, delete keys, or set a maxmemory-policy that evicts.",
    )
    CLOCK = (
        "The nodes refuse a peer whose clock is too far ahead, so it does not count towards a majority.",
        "Synchronize that node's clock, with chrony or ntpd.",
    )
    STALLED_WRITES = (
        "Replies to writes wait, and end in UNKNOWN after the request timeout.",
        "Look for a replica that lags in `makoctl status`, and check its disk and its network.",
    )
    UNDER_REPLICATED = (
        "These shards serve all their keys, but the loss of one more node may stop them.",
        "Stop no further node. `makoctl plan` says whether and when the replicas are rebuilt.",
    )
    FEW_MACHINES = (
        "Shards have fewer replicas than they should.",
        "Add a node on another machine, or lower the factor with `makoctl set replication_factor N`.",
    )
    MISSING_PORT = (
        "While such a node leads, Sentinel clients that check the master's role cannot connect.",
        "Give all nodes the same kinds of client ports, or close the Sentinel ports of that kind.",
    )
    NO_ARCHIVE = (
        "Nothing can be restored if data is deleted, or the cluster is lost.",
        "Wait for the first full backup, or read the archiver's log. To do without, set archive-expected to no.",
    )
    STALLED_ARCHIVE = (
        "Later writes cannot be restored, and the archive gets a gap when the nodes' log limit is reached.",
        "Start the archiver, or read its log. To retire it, run `makoctl each MAKO ARCHIVE FORGET ID`.",
    )

    def facts(self) -> dict[str, str]:
        """Returns the form in which health shows this cause."""
        consequence, next_step = self.value
        return {"cause": self.name.lower(), "consequence": consequence, "next_step": next_step}
