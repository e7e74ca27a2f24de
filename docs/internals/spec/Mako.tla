---------------------------------- MODULE Mako ----------------------------------
(* Transactions over several shards, as docs/internals/protocol.md describes them and makoredis/txn executes them.

   Leaders execute ahead of replication, and only replies wait. Consensus is taken as given: each shard has a log whose
   chosen entries are in the log of every later leader, in order; of the rest any part may survive. A deposed leader
   goes on as if nothing had happened.

   Messages may be late, lost or repeated: what was said once may be heard at any time after, or never. So a coordinator
   needs no state, and its death no action. Replies leave as soon as they may: whoever waits longer promises less. *)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
  Leaders,    \* Shard, a number from 1 -> how many leaders it has, one after the other.
  Home,       \* Key -> its shard.
  Wall,       \* Shard -> its wall clock, which stands still. Proposals are above it.
  Workload    \* Transaction -> [reads, writes, way]. To write a key is to append one's name to its value. The ways:
              \* "try": it runs, or locks and votes, as soon as no other transaction wants its keys;
              \* "lock": it gets a place in each shard's order, and locks and votes when it is due;
              \* "run": it gets places too, and is run and logged when it is due, without a vote;
              \* "read": each shard answers at once, if its keys are older than the transaction;
              \* "lend": the others lock and vote, and then the first shard, its home, runs and commits it in one step.

VARIABLES
  log,        \* log[s][e]: the log of the leader of shard s in epoch e.
  chosen,     \* chosen[s]: how many entries of the latest of them are on a majority's disks.
  begun,      \* begun[t]: the epochs that its participants must have, who was answered before, and W by then.
  places,     \* places[t]: what leaders have proposed when they queued it: [shard, epoch, ts, vector].
  votes,      \* votes[t]: what leaders have executed, or prepared: [shard, epoch, ts, vector, saw].
  said        \* said[t]: what became of it there: <<shard, epoch, "fixed", "frozen", "committed" or "aborted">>.

vars == <<log, chosen, begun, places, votes, said>>

Shards == DOMAIN Leaders
Txns == DOMAIN Workload
Writes == [t \in Txns |-> Workload[t].writes]
Keys == [t \in Txns |-> Workload[t].reads \union Writes[t]]
Parts == [t \in Txns |-> {Home[k] : k \in Keys[t]}]
Here == [s \in Shards |-> [t \in Txns |-> {k \in Keys[t] : Home[k] = s}]]
Way == [t \in Txns |-> Workload[t].way]
Independent == {t \in Txns : Way[t] = "run"}
Loans == {t \in Txns : Way[t] = "lend"}
ReadOnly == {t \in Txns \ Independent : Writes[t] = {}}
Single == {t \in Txns : Cardinality(Parts[t]) = 1 /\ Way[t] = "try"}

Max(S) == CHOOSE x \in S : \A y \in S : y <= x
Min(S) == CHOOSE x \in S : \A y \in S : x <= y
Last(q) == q[Len(q)]
Range(q) == {q[i] : i \in DOMAIN q}

--------------------------------------------------------------------------------
(* Logs, watermarks, and how epochs end.

   An entry is [epoch, closed, facts, txn, ts, vector]: the closed timestamp, all facts that the log says by then, and
   one transaction or none (""). A fact is [shard, epoch, final]: how that epoch ended. A vector is a set of
   dependencies [shard, epoch, ts]. *)

Epoch(s) == Len(log[s])
Chosen(s) == SubSeq(log[s][Epoch(s)], 1, chosen[s])
Watermark(s) == log[s][Epoch(s)][chosen[s]]   \* The whole entry: a watermark belongs to an epoch.
GlobalWatermark == Min({Watermark(s).closed : s \in Shards})

Announced == UNION {Watermark(s).facts : s \in Shards}

IsReached(d) == Watermark(d.shard).epoch = d.epoch /\ Watermark(d.shard).closed >= d.ts
IsSatisfied(vector) ==
  \A d \in vector : IsReached(d) \/ \E f \in Announced : f.shard = d.shard /\ f.epoch = d.epoch /\ f.final >= d.ts
IsBroken(vector, facts) ==
  \E d \in vector : \E f \in facts : f.shard = d.shard /\ f.epoch = d.epoch /\ f.final < d.ts

\* The larger timestamp per shard and epoch.
Join(vector) == {d \in vector : ~ \E o \in vector : o.shard = d.shard /\ o.epoch = d.epoch /\ o.ts > d.ts}
Open(vector) == Join({d \in vector : ~ IsSatisfied({d})})

\* Whether nobody takes transaction t back on shard s any more.
IsFinal(s, t) == \E r \in Range(Chosen(s)) : r.txn = t /\ IsSatisfied(r.vector)

Choose(s) ==
  /\ chosen[s] < Len(log[s][Epoch(s)])
  /\ chosen' = [chosen EXCEPT ![s] = @ + 1]
  /\ UNCHANGED <<log, begun, places, votes, said>>

\* A new leader has all that is chosen, and any part of the rest of some log. Its first entry closes the earlier epochs.
FinalTs(l) == Last(l).closed
Inherited(l) == Last(l).facts
Elect(s) ==
  /\ Epoch(s) < Leaders[s]
  /\ \E from \in 1..Epoch(s) : \E n \in chosen[s]..Len(log[s][from]) :
       LET kept == SubSeq(log[s][from], 1, n)
           open == {e \in 1..Epoch(s) : ~ \E f \in Last(kept).facts : f.shard = s /\ f.epoch = e}
           facts == Inherited(kept) \union {[shard |-> s, epoch |-> e, final |-> FinalTs(kept)] : e \in open}
           clock == Max({Last(kept).closed} \union {r.ts : r \in Range(kept)})
           first == [epoch |-> Epoch(s) + 1, closed |-> clock, facts |-> facts, txn |-> "", ts |-> 0, vector |-> {}]
       IN  /\ SubSeq(kept, 1, chosen[s]) = Chosen(s)
           /\ log' = [log EXCEPT ![s] = Append(@, Append(kept, first))]
  /\ UNCHANGED <<chosen, begun, places, votes, said>>

--------------------------------------------------------------------------------
(* Decisions and replies. All of a decision follows from the promises: the votes, or an independent transaction's
   proposals. *)

HasAllPlaces(t) == {p.shard : p \in places[t]} = Parts[t]
AgreedTs(t) == Max({p.ts : p \in places[t]})

Promises(t) == IF t \in Independent THEN places[t] ELSE votes[t]
HasAllPromises(t) == {v.shard : v \in Promises(t)} = Parts[t]
IsHome(s, t) == t \in Loans /\ s = Min(Parts[t])
DecidedTs(t) ==
  LET run == {v \in votes[t] : IsHome(v.shard, t)} IN Max({v.ts : v \in IF run = {} THEN Promises(t) ELSE run})
DecidedVector(t) ==
  Join(UNION {v.vector : v \in Promises(t)} \union
       IF t \in ReadOnly THEN {} ELSE {[shard |-> v.shard, epoch |-> v.epoch, ts |-> DecidedTs(t)] : v \in Promises(t)})

Has(s, e, t, what) == <<s, e, what>> \in said[t]
HasSome(s, t, what) == \E e \in 1..Epoch(s) : Has(s, e, t, what)

\* One shard: its entry is final; if it only reads, those of the last writers of what it read.
MayAnswerSingle(t) ==
  \A v \in votes[t] :
    LET shown == IF t \in ReadOnly THEN {Last(v.saw[k]) : k \in {k \in DOMAIN v.saw : v.saw[k] # <<>>}} ELSE {t}
    IN  \A u \in shown : IsFinal(v.shard, u)

\* Several: one has committed, or all have run it or released what was only read; and the vector is satisfied.
MayAnswerSeveral(t) ==
  LET committed == {s \in Parts[t] : HasSome(s, t, "committed")}
  IN  /\ IF t \in ReadOnly \union Independent THEN committed = Parts[t] ELSE committed # {}
      /\ IsSatisfied(DecidedVector(t))

HasBegun(t) == votes[t] # {} \/ places[t] # {}
Answered == {t \in Txns : HasBegun(t) /\ IF t \in Single THEN MayAnswerSingle(t) ELSE MayAnswerSeveral(t)}
Begin(t, epochs) == begun' = [begun EXCEPT ![t] = [epochs |-> epochs, after |-> Answered, w |-> GlobalWatermark]]

--------------------------------------------------------------------------------
(* The leader of shard s in epoch e. It serves when its first entry is chosen. Its keyspace is its log without what is
   void as far as that log says: so to roll back is no more than to log a fact. *)

Serves(s, e) == \E r \in Range(Chosen(s)) : r.epoch = e
HasLease(s, e) == e = Epoch(s)
Known(s, e) == Last(log[s][e]).facts

\* The entries that a key's value is made of.
Writers(s, e, k) ==
  LET facts == Known(s, e)
  IN  SelectSeq(log[s][e], LAMBDA r : r.txn # "" /\ k \in Writes[r.txn] /\ ~ IsBroken(r.vector, facts))
Value(s, e, k) == LET w == Writers(s, e, k) IN [i \in DOMAIN w |-> w[i].txn]

HasVoted(s, e, t) == \E v \in votes[t] : v.shard = s /\ v.epoch = e
HasDecided(s, e, t) == Has(s, e, t, "committed") \/ Has(s, e, t, "aborted")
Prepared(s, e) == {t \in Txns : HasVoted(s, e, t) /\ ~ HasDecided(s, e, t)}
Proposals(s, e, them) == UNION {{v.ts : v \in {v \in votes[t] : v.shard = s /\ v.epoch = e}} : t \in them}

\* A place has its shard's proposal until it is fixed at the agreed timestamp.
Placed(s, e) == {t \in Txns : \E p \in places[t] : p.shard = s /\ p.epoch = e}
Queued(s, e) == {t \in Placed(s, e) : ~ HasDecided(s, e, t)}
PlaceTs(s, e, t) == IF Has(s, e, t, "fixed") THEN AgreedTs(t) ELSE (CHOOSE p \in places[t] : p.shard = s).ts
Undecided(s, e) == Prepared(s, e) \union Queued(s, e)
Stamps(s, e, them) == Proposals(s, e, them) \union {PlaceTs(s, e, t) : t \in them \intersect Placed(s, e)}

\* Whether no transaction without a place holds a lock that t needs; and whether no place has one of its keys either.
IsUnlocked(s, e, t) ==
  \A u \in Prepared(s, e) \ Placed(s, e) :
    Here[s][t] \intersect Writes[u] = {} /\ Here[s][u] \intersect Writes[t] = {}
Shares(s, t, u) == Here[s][t] \intersect Here[s][u] # {}
IsUnqueued(s, e, t) == \A u \in Queued(s, e) : ~ Shares(s, t, u)
IsFree(s, e, t) == IsUnlocked(s, e, t) /\ IsUnqueued(s, e, t)

Clock(s, e) == Max({Last(log[s][e]).closed} \union {r.ts : r \in Range(log[s][e])} \union Stamps(s, e, Txns))

\* The closed timestamp of the next entry: the clock, but below all that is undecided and may be logged.
Holding(s, e, undecided) == Stamps(s, e, undecided \ ReadOnly)
Closable(s, e, clock, undecided) ==
  Max({Last(log[s][e]).closed, Min({clock} \union {ts - 1 : ts \in Holding(s, e, undecided)})})

Log(s, e, closed, facts, t, ts, vector) ==
  LET entry == [epoch |-> e, closed |-> closed, facts |-> facts, txn |-> t, ts |-> ts, vector |-> vector]
  IN  log' = [log EXCEPT ![s][e] = Append(@, entry)]

\* The last writers of what t touches, and what they depend on.
SeenBy(s, e, t) == {Last(Writers(s, e, k)) : k \in {k \in Here[s][t] : Writers(s, e, k) # <<>>}}
\* A writer also follows the logged readers of its keys.
Readers(s, e, t) ==
  {r \in Range(log[s][e]) :
     r.txn # "" /\ Keys[r.txn] \intersect Here[s][t] \intersect Writes[t] # {} /\ ~ IsBroken(r.vector, Known(s, e))}
SeenVector(s, e, t) == UNION {r.vector : r \in SeenBy(s, e, t) \union Readers(s, e, t)}

Vote(s, e, t, ts, vector) ==
  LET saw == [k \in Here[s][t] |-> Value(s, e, k)]
      vote == [shard |-> s, epoch |-> e, ts |-> ts, vector |-> Open(vector), saw |-> saw]
  IN  votes' = [votes EXCEPT ![t] = @ \union {vote}]

\* A transaction of this shard alone is executed at once, and logged if it writes, or shows several keys and what
\* waits for other shards.
MustLog(s, e, t) == Cardinality(Keys[t]) > 1 /\ Open(SeenVector(s, e, t)) # {}
Run(s, e, t) ==
  /\ t \in Single /\ Parts[t] = {s} /\ ~ HasBegun(t)
  /\ Serves(s, e) /\ IsFree(s, e, t)
  /\ t \in ReadOnly => HasLease(s, e)
  /\ Begin(t, [p \in {s} |-> e])
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "committed">>}]
  /\ IF t \in ReadOnly /\ ~ MustLog(s, e, t)
     THEN Vote(s, e, t, 0, {}) /\ UNCHANGED log
     ELSE LET ts == Clock(s, e) + 1
          IN  /\ Vote(s, e, t, ts, SeenVector(s, e, t))
              /\ Log(s, e, Closable(s, e, ts, Undecided(s, e)), Known(s, e), t, ts, Open(SeenVector(s, e, t)))
  /\ UNCHANGED <<chosen, places>>

\* An entry without a transaction follows the others' watermarks, and has the facts that came with these. A deposed
\* leader makes none unless somebody may inherit it.
Advance(s, e) ==
  /\ Serves(s, e) /\ (e = Epoch(s) \/ Epoch(s) < Leaders[s])
  /\ LET clock == Max({Clock(s, e)} \union {Watermark(o).closed : o \in Shards})
         closed == Closable(s, e, clock, Undecided(s, e))
         facts == Known(s, e) \union {f \in Announced : f.shard # s}
     IN  /\ closed > Last(log[s][e]).closed \/ facts # Known(s, e)
         /\ Log(s, e, closed, facts, "", 0, {})
  /\ UNCHANGED <<chosen, begun, places, votes, said>>

--------------------------------------------------------------------------------
(* Its part in transactions over several shards: the agreed order, and speculative two-phase commit. *)

\* A prepare names the epochs of all participants, as far as its coordinator has heard. Another epoch refuses it.
Named(t) == {epochs \in [Parts[t] -> 1..Max({Leaders[s] : s \in Shards})] : \A s \in Parts[t] : epochs[s] <= Epoch(s)}
Accepts(s, e, t) == begun[t].epochs[s] = e

Arrives(s, e, t) ==
  /\ t \notin Single /\ s \in Parts[t] /\ Serves(s, e)
  /\ t \notin Placed(s, e) /\ ~ HasVoted(s, e, t) /\ ~ HasDecided(s, e, t)
  /\ IF HasBegun(t) THEN Accepts(s, e, t) /\ UNCHANGED begun
     ELSE \E epochs \in Named(t) : epochs[s] = e /\ Begin(t, epochs)

LockedVector(s, e, t) == SeenVector(s, e, t) \union {[shard |-> s, epoch |-> e, ts |-> r.ts] : r \in SeenBy(s, e, t)}

Try(s, e, t) ==
  /\ Way[t] = "try" /\ Arrives(s, e, t) /\ IsFree(s, e, t)
  /\ Vote(s, e, t, Clock(s, e) + 1, LockedVector(s, e, t))
  /\ UNCHANGED <<log, chosen, places, said>>

\* A lender's vote has no place, so it waits for the places on its keys to end.
MayLend(s, e, t) == IsFree(s, e, t)
Lend(s, e, t) ==
  /\ t \in Loans /\ ~ IsHome(s, t) /\ Arrives(s, e, t) /\ MayLend(s, e, t)
  /\ Vote(s, e, t, Clock(s, e) + 1, LockedVector(s, e, t))
  /\ UNCHANGED <<log, chosen, places, said>>

\* The home never holds a lock. Its record is the decision, unless it has told a lender no.
HasNotDenied(s, e, t) == ~ Has(s, e, t, "aborted")
IsHomeFree(s, e, t) == IsFree(s, e, t)
HomeTs(s, e, t) == Max({Clock(s, e)} \union {v.ts : v \in votes[t]}) + 1
LentVector(t, ts) == UNION {v.vector \union {[shard |-> v.shard, epoch |-> v.epoch, ts |-> ts]} : v \in votes[t]}
RunAtHome(s, e, t) ==
  /\ IsHome(s, t) /\ {v.shard : v \in votes[t]} = Parts[t] \ {s} /\ Accepts(s, e, t) /\ Serves(s, e)
  /\ HasNotDenied(s, e, t) /\ IsHomeFree(s, e, t)
  /\ LET ts == HomeTs(s, e, t)
         seen == Open(SeenVector(s, e, t))
         vector == Join(seen \union LentVector(t, ts) \union {[shard |-> s, epoch |-> e, ts |-> ts]})
     IN  /\ ~ IsBroken(vector, Known(s, e))
         /\ Vote(s, e, t, ts, seen)
         /\ Log(s, e, Closable(s, e, ts, Undecided(s, e)), Known(s, e), t, ts, vector)
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "committed">>}]
  /\ UNCHANGED <<chosen, begun, places>>

\* A read in one round: no key was written after the global watermark with which it began.
IsOld(s, e, t) == \A r \in SeenBy(s, e, t) : r.ts <= begun'[t].w /\ IsFinal(s, r.txn)
Read(s, e, t) ==
  /\ Way[t] = "read" /\ Arrives(s, e, t) /\ HasLease(s, e) /\ IsOld(s, e, t)
  /\ Vote(s, e, t, 0, {})
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "committed">>}]
  /\ UNCHANGED <<log, chosen, places>>

\* No two shards propose the same timestamp.
Propose(s, e) ==
  LET floor == Max({Clock(s, e), Wall[s]})
      n == Cardinality(Shards)
  IN  CHOOSE ts \in floor + 1..floor + n : ts % n = s % n
Enqueue(s, e, t) ==
  /\ Way[t] \in {"lock", "run"} /\ Arrives(s, e, t) /\ IsUnlocked(s, e, t)
  /\ LET vector == IF t \in Independent THEN Open(SeenVector(s, e, t)) ELSE {}
     IN  places' = [places EXCEPT ![t] = @ \union {[shard |-> s, epoch |-> e, ts |-> Propose(s, e), vector |-> vector]}]
  /\ UNCHANGED <<log, chosen, votes, said>>

\* For an independent transaction the agreed timestamp is the commit. A frozen shard takes it only from another one.
MayFix(s, e, t) == Has(s, e, t, "frozen") => \E o \in Parts[t] \ {s} : HasSome(o, t, "fixed")
Fix(s, e, t) ==
  /\ t \in Queued(s, e) /\ HasAllPlaces(t) /\ ~ Has(s, e, t, "fixed") /\ MayFix(s, e, t)
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "fixed">>}]
  /\ UNCHANGED <<log, chosen, begun, places, votes>>

IsFirst(s, e, t) == \A u \in Queued(s, e) \ {t} : Shares(s, t, u) => PlaceTs(s, e, u) > AgreedTs(t)
\* Its vector was fixed before it ran, so it waits for whatever else it would depend on.
IsCovered(s, e, t) ==
  \A d \in Open(SeenVector(s, e, t)) : \E o \in DecidedVector(t) : o.shard = d.shard /\ o.epoch = d.epoch /\ o.ts >= d.ts
RunDue(s, e, t) ==
  /\ t \in Queued(s, e) /\ Has(s, e, t, "fixed") /\ ~ HasVoted(s, e, t) /\ IsFirst(s, e, t)
  /\ IF t \in Independent
     THEN /\ IsCovered(s, e, t) /\ ~ IsBroken(DecidedVector(t), Known(s, e))
          /\ Vote(s, e, t, AgreedTs(t), {})
          /\ Log(s, e, Closable(s, e, Clock(s, e), Undecided(s, e) \ {t}), Known(s, e), t, AgreedTs(t), DecidedVector(t))
          /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "committed">>}]
     ELSE Vote(s, e, t, AgreedTs(t), LockedVector(s, e, t)) /\ UNCHANGED <<log, said>>
  /\ UNCHANGED <<chosen, begun, places>>

\* A shard logs only its own effects. Those of a transaction that reads and writes are computed by its coordinator, and
\* other shards have them only in the memory of a leader that has committed. A later leader knows just the outcome.
Computed == Loans \union {t \in Txns : Workload[t].reads # {} /\ Writes[t] # {}}
Reports(o, f, t) == Has(o, f, t, "committed") \/ (Serves(o, f) /\ \E r \in Range(log[o][f]) : r.txn = t)
HasEffects(o, f, t) == t \in Computed => Has(o, f, t, "committed")
IsEnough(o, f, t) == HasEffects(o, f, t)

\* Until the vote is frozen the coordinator's word is enough, then it takes that of another who has committed, with the
\* effects. Otherwise the participant stays undecided until its epoch ends.
Reporters(s, t) == {p \in (Parts[t] \ {s}) \X (1..Max(Range(Leaders))) : p[2] <= Epoch(p[1]) /\ Reports(p[1], p[2], t)}
Believed(s, t) == {p \in Reporters(s, t) : IsEnough(p[1], p[2], t)}
MayCommit(s, e, t) == Has(s, e, t, "frozen") => Believed(s, t) # {}

\* What the record of a commit may hold: the effects of t, or none of them ("").
Applied(s, e, t) ==
  {t} \union {"" : p \in {p \in Believed(s, t) : Has(s, e, t, "frozen") /\ ~ HasEffects(p[1], p[2], t)}}

\* Who takes part logs a record, also one that only reads there.
IsLogged(s, t) == t \notin ReadOnly

\* A reader has no record, so it keeps its locks until what it saw of transactions over several shards is final.
MayRelease(t) == \A v \in votes[t] : IsSatisfied({d \in v.vector : d.shard # v.shard})

Commit(s, e, t) ==
  /\ HasVoted(s, e, t) /\ t \notin Single /\ ~ HasDecided(s, e, t)
  /\ HasAllPromises(t) /\ MayCommit(s, e, t)
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "committed">>}]
  /\ IF t \in ReadOnly THEN HasLease(s, e) /\ MayRelease(t) /\ UNCHANGED log
     ELSE LET ts == DecidedTs(t)
              others == Undecided(s, e) \ {t}
          IN  /\ ~ IsBroken(DecidedVector(t), Known(s, e))
              /\ IF IsLogged(s, t)
                 THEN \E u \in Applied(s, e, t) :
                        Log(s, e, Closable(s, e, Max({Clock(s, e), ts}), others), Known(s, e), u, ts, DecidedVector(t))
                 ELSE UNCHANGED log
  /\ UNCHANGED <<chosen, begun, places, votes>>

\* Who hears nothing from the coordinator asks the others. Who asks, or is asked, freezes its promise.
HasPromised(s, e, t) == IF t \in Independent THEN t \in Placed(s, e) ELSE HasVoted(s, e, t)
IsRunning(s, e, t) == t \in Independent /\ Has(s, e, t, "fixed")
Freeze(s, e, t) ==
  /\ HasPromised(s, e, t) /\ t \notin Single /\ ~ HasDecided(s, e, t) /\ ~ IsRunning(s, e, t)
  /\ t \notin ReadOnly /\ ~ Has(s, e, t, "frozen")
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "frozen">>}]
  /\ UNCHANGED <<log, chosen, begun, places, votes>>

\* Whether shard s may say that t has no effect there, and never will: a leader that has refused it or given it up, a
\* later one whose log does not have it, or one that has forgotten it.
HasForgotten(t) == HasAllPromises(t) /\ DecidedTs(t) <= GlobalWatermark
Denies(s, t) ==
  \/ HasSome(s, t, "aborted")
  \/ \E e \in begun[t].epochs[s] + 1..Epoch(s) : Serves(s, e) /\ ~ \E r \in Range(log[s][e]) : r.txn = t
  \/ HasForgotten(t)

MayAbort(s, e, t) ==
  \/ IsBroken(DecidedVector(t), Known(s, e))
  \/ /\ Has(s, e, t, "frozen") /\ ~ IsRunning(s, e, t)
     /\ (\E o \in Parts[t] \ {s} : Denies(o, t)) \/ \A o \in Parts[t] : HasSome(o, t, "frozen")

\* A shard without a promise says no when it is asked, or gives up a place.
Abort(s, e, t) ==
  /\ HasBegun(t) /\ t \notin Single /\ t \notin ReadOnly
  /\ s \in Parts[t] /\ begun[t].epochs[s] = e /\ ~ HasDecided(s, e, t)
  /\ IF HasPromised(s, e, t) THEN MayAbort(s, e, t)
     ELSE t \in Placed(s, e) \/ \E o \in Parts[t] : HasSome(o, t, "frozen")
  /\ said' = [said EXCEPT ![t] = @ \union {<<s, e, "aborted">>}]
  /\ UNCHANGED <<log, chosen, begun, places, votes>>

--------------------------------------------------------------------------------

Init ==
  /\ log = [s \in Shards |-> <<<<[epoch |-> 1, closed |-> 0, facts |-> {}, txn |-> "", ts |-> 0, vector |-> {}]>>>>]
  /\ chosen = [s \in Shards |-> 1]
  /\ begun = [t \in Txns |-> [epochs |-> <<>>, after |-> {}, w |-> 0]]
  /\ places = [t \in Txns |-> {}]
  /\ votes = [t \in Txns |-> {}]
  /\ said = [t \in Txns |-> {}]

Resolve(s, e, t) == Freeze(s, e, t) \/ Abort(s, e, t)

Next ==
  \/ \E s \in Shards : Choose(s) \/ Elect(s) \/ \E e \in 1..Leaders[s] :
       \/ Advance(s, e)
       \/ \E t \in Txns :
            \/ Run(s, e, t) \/ Try(s, e, t) \/ Read(s, e, t) \/ Enqueue(s, e, t) \/ Fix(s, e, t) \/ RunDue(s, e, t)
            \/ Lend(s, e, t) \/ RunAtHome(s, e, t) \/ Commit(s, e, t) \/ Resolve(s, e, t)

Spec == Init /\ [][Next]_vars

--------------------------------------------------------------------------------
(* The theorems of docs/internals/protocol.md. *)

\* What is acknowledged is durable, on all shards; and what is final stays so.
IsDurable(t) == \A k \in Writes[t] : IsFinal(Home[k], t)
AcknowledgedIsDurable == \A t \in Answered : IsDurable(t)
FinalIsForEver == [][\A t \in Txns : \A s \in Parts[t] : IsFinal(s, t) => IsFinal(s, t)']_vars
AnsweredIsForEver == [][Answered \subseteq Answered']_vars

\* No reply is dirty, and none would be that is given now to somebody who reads one key.
Shown(t) == UNION {UNION {Range(v.saw[k]) : k \in DOMAIN v.saw} : v \in votes[t]}
NoReplyIsDirty ==
  /\ \A t \in Answered : \A u \in Shown(t) : IsDurable(u)
  /\ \A k \in UNION {Keys[t] : t \in Txns} :
       LET s == Home[k]
           value == Value(s, Epoch(s), k)
       IN  Serves(s, Epoch(s)) /\ value # <<>> /\ IsFinal(s, Last(value)) => \A u \in Range(value) : IsDurable(u)

\* There is one order in which each client was told what it would have been told had they run one by one, and in which
\* nobody comes before somebody who was answered before he began.
StrictlySerializable ==
  LET them == Answered \union UNION {Shown(t) : t \in Answered}
  IN  \E order \in [1..Cardinality(them) -> them] :
        /\ Range(order) = them
        /\ \A i, j \in DOMAIN order : i < j => order[j] \notin begun[order[i]].after
        /\ \A i \in DOMAIN order : order[i] \in Answered => \A v \in votes[order[i]] : \A k \in DOMAIN v.saw :
             v.saw[k] = SelectSeq(SubSeq(order, 1, i - 1), LAMBDA u : k \in Writes[u])

\* Snapshots are consistent: all shards show a transaction or none does, and what it saw is there, and older. They only
\* grow at the end.
Visible(s) == {r \in Range(Chosen(s)) : r.txn # "" /\ r.ts <= GlobalWatermark /\ ~ IsBroken(r.vector, Announced)}
SnapshotIsConsistent ==
  \A r \in UNION {Visible(s) : s \in Shards} :
    /\ \A k \in Writes[r.txn] : \E o \in Visible(Home[k]) : o.txn = r.txn
    /\ \A v \in votes[r.txn] : \A k \in DOMAIN v.saw : \A u \in Range(v.saw[k]) :
         \E o \in Visible(v.shard) : o.txn = u /\ o.ts < r.ts
SnapshotIsStable ==
  [][/\ GlobalWatermark <= GlobalWatermark'
     /\ \A s \in Shards : Visible(s) = {r \in Visible(s)' : r.ts <= GlobalWatermark}]_vars

\* Replicas agree on what is void: an epoch ends once, and who is not void saw what the log says without the void ones.
EpochEndsOnce == \A f, g \in Announced : f.shard = g.shard /\ f.epoch = g.epoch => f = g
ReplicasAgree ==
  \A s \in Shards :
    LET valid == SelectSeq(Chosen(s), LAMBDA r : r.txn # "" /\ ~ IsBroken(r.vector, Announced))
    IN  \A i \in DOMAIN valid : \A v \in votes[valid[i].txn] : v.shard = s => \A k \in DOMAIN v.saw :
          LET writers == SelectSeq(SubSeq(valid, 1, i - 1), LAMBDA r : k \in Writes[r.txn])
          IN  v.saw[k] = [j \in DOMAIN writers |-> writers[j].txn]

\* Participants agree: what one has given up is final nowhere.
ParticipantsAgree ==
  \A t \in Txns : (\E s \in Parts[t] : HasSome(s, t, "aborted")) => ~ \E s \in Parts[t] : IsFinal(s, t)
================================================================================
