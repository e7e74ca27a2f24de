---------------------------------- MODULE Check ----------------------------------
(* What TLC is given (tools/spec.py): who does what, and each rule of the protocol broken on purpose. *)
EXTENDS Mako

KeyPerShard == [a |-> 1, b |-> 2, c |-> 3, d |-> 1]
EqualClocks == <<0, 0, 0>>
FirstAhead == <<6, 0, 0>>
Leaders11 == <<1, 1>>
Leaders12 == <<1, 2>>
Leaders13 == <<1, 3>>
Leaders21 == <<2, 1>>
Leaders22 == <<2, 2>>
Leaders33 == <<3, 3>>
Leaders111 == <<1, 1, 1>>
Leaders112 == <<1, 1, 2>>

R(keys) == [reads |-> keys, writes |-> {}, way |-> "try"]
W(keys) == [reads |-> {}, writes |-> keys, way |-> "try"]
Cross(read, written) == [reads |-> {read}, writes |-> {written}, way |-> "try"]
By(way, txn) == [txn EXCEPT !.way = way]

WriteA == [t |-> W({"a"})]
WriteAB == [t |-> W({"a", "b"})]
WriteABC == [t |-> W({"a", "b", "c"})]
Copy == [t |-> Cross("a", "b")]
WriteB_ReadB == [t |-> W({"b"}), u |-> R({"b"})]
WriteAB_WriteA == [t |-> W({"a", "b"}), u |-> W({"a"})]
WriteAB_ReadAB == [t |-> W({"a", "b"}), u |-> R({"a", "b"})]
WriteAB_WriteAB == [t |-> W({"a", "b"}), u |-> W({"a", "b"})]
Skew == [t |-> Cross("a", "b"), u |-> Cross("b", "a")]
Four == [t |-> W({"a", "b"}), u |-> Cross("a", "b"), v |-> W({"a"}), w |-> R({"a", "b"})]

RunAB == [t |-> By("run", W({"a", "b"}))]
RunAB_RunAB == [t |-> By("run", W({"a", "b"})), u |-> By("run", W({"a", "b"}))]
RunAB_LockAB == [t |-> By("run", W({"a", "b"})), u |-> By("lock", Cross("a", "b"))]
RunAB_TryAB == [t |-> By("run", W({"a", "b"})), u |-> W({"a", "b"})]
RunAB_WriteB == [t |-> By("run", W({"a", "b"})), u |-> W({"b"})]
RunAB_ReadAB == [t |-> By("run", W({"a", "b"})), u |-> By("read", R({"a", "b"}))]
RunAC_RunAB == [t |-> By("run", W({"a", "c"})), u |-> By("run", W({"a", "b"}))]
\* Timestamp inversion: t has run on the first shard, v is answered, and then w is ordered ahead of t on the second.
Inversion == [t |-> By("run", Cross("a", "b")), v |-> W({"a"}), w |-> By("run", W({"b"}))]
\* The same by way of a reader u, which has seen t.
InversionBy(u) == [t |-> By("run", W({"a", "b"})), u |-> u, v |-> W({"d"}), w |-> By("run", W({"b"}))]
InversionByRead == InversionBy(R({"a", "d"}))
InversionByLockedRead == InversionBy(By("lock", R({"a", "d"})))
LendAB == [t |-> By("lend", W({"a", "b"}))]
LendAB_WriteA == [t |-> By("lend", W({"a", "b"})), u |-> W({"a"})]
LendAB_WriteB == [t |-> By("lend", W({"a", "b"})), u |-> W({"b"})]
LendAB_RunAB == [t |-> By("lend", W({"a", "b"})), u |-> By("run", W({"a", "b"}))]
LendAB_TryAB == [t |-> By("lend", Cross("a", "b")), u |-> Cross("b", "a")]
\* A loan in the place of the transaction that comes after the independent one on its first shard.
InversionByLoan == [t |-> By("run", Cross("a", "b")), v |-> By("lend", W({"a", "c"})), w |-> By("run", W({"b"}))]
Loaned ==
  [t |-> By("lend", W({"a", "b"})), u |-> By("lend", Cross("b", "d")), v |-> W({"a"}), w |-> By("run", W({"a", "b"})),
   x |-> By("read", R({"a", "b"}))]
AllWays ==
  [t |-> By("run", Cross("a", "b")), u |-> By("lock", W({"a", "b"})), v |-> W({"a"}), w |-> By("read", R({"a", "b"})),
   x |-> By("run", W({"b"}))]

\* For workloads with too many states: leaders stay, and every entry is chosen before anything else happens. Then no
\* action and no theorem looks at the closed timestamps of older entries.
ChosenAtOnce == (\E s \in Shards : chosen[s] < Len(log[s][Epoch(s)])) => chosen' # chosen
Records(l) == LET kept == SelectSeq(l, LAMBDA r : r.txn # "") IN [i \in DOMAIN kept |-> [kept[i] EXCEPT !.closed = 0]]
WithoutPast ==
  <<[s \in Shards |-> <<Records(log[s][1]), Len(Records(Chosen(s))), Last(log[s][1]).closed, Watermark(s).closed,
                        Len(log[s][1]) - chosen[s]>>], begun, places, votes, said>>

--------------------------------------------------------------------------------
(* Broken rules. Each takes the place of the definition that tools/spec.py names with it. *)

Always1(x) == TRUE
Always2(x, y) == TRUE
Always3(x, y, z) == TRUE
Never3(x, y, z) == FALSE
OnlyVotes(s, e, undecided) == Proposals(s, e, undecided)
EndedTooHigh(l) == Last(l).closed + 1
NothingInherited(l) == {}
LatestEpochOnly(vector) ==
  {d \in vector : ~ \E o \in vector : o.shard = d.shard /\ (o.epoch > d.epoch \/ (o.epoch = d.epoch /\ o.ts > d.ts))}
AnyEpoch(d) == Watermark(d.shard).closed >= d.ts
PastUndecided(s, e, clock, undecided) == Max({Last(log[s][e]).closed, clock})
LargestWatermark == Max({Watermark(s).closed : s \in Shards})
SinceElected(s, e) == e <= Epoch(s)
NothingSeen(s, e, t) == {}
UnlessVoted(s, e, t) == \A v \in votes[t] : v.shard # s
WhereItWrites(s, t) == \E k \in Writes[t] : Home[k] = s
OwnClock(s, e, t) == Clock(s, e) + 1
NothingLent(t, ts) == {}
Committed(t) == \E s \in Parts[t] : HasSome(s, t, "committed")
==================================================================================
