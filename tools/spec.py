"""Checks the TLA+ specification of the transaction protocol with TLC (docs/internals/spec/README.md): `make spec`.

    python -m tools.spec JAR [NAME ...]    (JAR: TLC's tla2tools.jar; NAME: these runs only)

First the protocol as it is: TLC must find nothing. Then with one rule broken at a time: TLC must find the theorem that
does not hold without it. What it says, with the whole story of what it found, is in build/spec/NAME.txt.
"""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
SPEC = ROOT / "docs" / "internals" / "spec"
REPORTS = ROOT / "build" / "spec"
THEOREMS = """
INVARIANTS AcknowledgedIsDurable NoReplyIsDirty StrictlySerializable SnapshotIsConsistent EpochEndsOnce ReplicasAgree
  ParticipantsAgree
PROPERTIES FinalIsForEver AnsweredIsForEver SnapshotIsStable
"""


class Run(NamedTuple):
    """What TLC is given; the names are those of definitions in docs/internals/spec/Check.tla."""

    workload: str
    leaders: str
    rule: str = ""
    """A definition of docs/internals/spec/Mako.tla, `<-`, and what takes its place."""
    fails: str = ""
    """The theorem that TLC must find violated."""
    walks: int = 0
    """If given, TLC takes so many random ways instead of all: for what has too many states."""
    clocks: str = "EqualClocks"
    resolves: bool = True
    """Whether coordinators may fall silent."""
    lags: bool = True
    """Whether entries may stay unchosen while other things happen."""


def _calm(workload: str, rule: str = "", fails: str = "", leaders: str = "Leaders11") -> Run:
    """A run without failures or replication lag, in which the first shard's clock is ahead."""
    return Run(workload, leaders, rule, fails, clocks="FirstAhead", resolves=False, lags=False)


RUNS = {
    # The protocol as it is.
    "write": Run("WriteAB", "Leaders13"),
    "write-three": Run("WriteABC", "Leaders112"),
    "copy": Run("Copy", "Leaders22"),
    "write-and-read": Run("WriteAB_ReadAB", "Leaders12"),
    "bystander": Run("WriteAB_WriteA", "Leaders12"),
    "skew": Run("Skew", "Leaders12"),
    "random": Run("Four", "Leaders33", walks=3_000),
    "run": Run("RunAB", "Leaders12"),
    "run-twice": _calm("RunAB_RunAB"),
    "run-and-lock": _calm("RunAB_LockAB"),
    "run-and-try": _calm("RunAB_TryAB"),
    "run-and-read": Run("RunAB_ReadAB", "Leaders12"),
    "inversion": _calm("Inversion"),
    "random-order": Run("AllWays", "Leaders22", walks=1_000, clocks="FirstAhead"),
    "lend": Run("LendAB", "Leaders22"),
    "lend-and-write": Run("LendAB_WriteA", "Leaders12"),
    "lend-and-run": _calm("LendAB_RunAB"),
    "lend-and-try": _calm("LendAB_TryAB"),
    "inversion-by-loan": _calm("InversionByLoan", leaders="Leaders111"),
    "random-loans": Run("Loaned", "Leaders22", walks=1_000, clocks="FirstAhead"),
    # One rule broken.
    "answer-before-chosen": Run("WriteA", "Leaders11", "MayAnswerSingle <- Always1", "AcknowledgedIsDurable"),
    "answer-before-watermark": Run("WriteAB", "Leaders12", "MayAnswerSeveral <- Committed", "AcknowledgedIsDurable"),
    "pass-undecided": Run("WriteAB", "Leaders12", "Closable <- PastUndecided", "AcknowledgedIsDurable"),
    "relabel-watermark": Run("WriteAB", "Leaders12", "IsReached <- AnyEpoch", "AcknowledgedIsDurable"),
    "final-too-high": Run("WriteAB", "Leaders12", "FinalTs <- EndedTooHigh", "AcknowledgedIsDurable"),
    "commit-in-newer-epoch": Run("WriteAB", "Leaders12", "Accepts <- UnlessVoted", "AcknowledgedIsDurable"),
    "abort-alone": Run("WriteAB", "Leaders12", "MayAbort <- Always3", "AcknowledgedIsDurable"),
    "commit-when-frozen": Run("WriteAB", "Leaders12", "MayCommit <- Always3", "AcknowledgedIsDurable"),
    "forget-outcomes": Run("WriteAB", "Leaders12", "HasForgotten <- Always1", "AcknowledgedIsDurable"),
    "log-only-writes": Run("Copy", "Leaders21", "IsLogged <- WhereItWrites", "AcknowledgedIsDurable"),
    "commit-without-effects": Run("Copy", "Leaders21", "IsEnough <- Always3", "AcknowledgedIsDurable"),
    "serve-too-early": Run("WriteAB", "Leaders13", "Serves <- SinceElected", "SnapshotIsConsistent"),
    "max-for-min": Run("WriteAB", "Leaders12", "GlobalWatermark <- LargestWatermark", "SnapshotIsConsistent"),
    "read-without-lease": Run("WriteB_ReadB", "Leaders12", "HasLease <- Always2", "StrictlySerializable"),
    "unlock-early": Run("WriteAB_ReadAB", "Leaders11", "IsFree <- Always3", "StrictlySerializable"),
    "lose-vectors": Run("WriteAB_WriteA", "Leaders12", "SeenVector <- NothingSeen", "NoReplyIsDirty"),
    "absorb-older-epoch": Run("WriteAB_WriteAB", "Leaders12", "Join <- LatestEpochOnly", "ReplicasAgree"),
    "facts-not-logged": Run("WriteAB_WriteA", "Leaders22", "Inherited <- NothingInherited", "NoReplyIsDirty"),
    "pass-places": Run("RunAB", "Leaders12", "Holding <- OnlyVotes", "NoReplyIsDirty"),
    "run-when-frozen": Run("RunAB", "Leaders11", "MayFix <- Always3", "NoReplyIsDirty"),
    "run-out-of-order": _calm("RunAB_LockAB", "IsFirst <- Always3", "ReplicasAgree"),
    "place-past-locks": _calm("RunAB_TryAB", "IsUnlocked <- Always3", "ReplicasAgree"),
    "in-place-past-places": _calm("RunAB_WriteB", "IsUnqueued <- Always3", "SnapshotIsConsistent"),
    "read-new-keys": _calm("RunAB_ReadAB", "IsOld <- Always3", "NoReplyIsDirty"),
    "run-uncovered": _calm("RunAC_RunAB", "IsCovered <- Always3", "NoReplyIsDirty", "Leaders111"),
    "invert-timestamps": _calm("Inversion", "Readers <- NothingSeen", "StrictlySerializable"),
    "invert-by-read": _calm("InversionByRead", "MustLog <- Never3", "StrictlySerializable"),
    "release-early": _calm("InversionByLockedRead", "MayRelease <- Always1", "StrictlySerializable"),
    "home-overrules-denial": Run("LendAB", "Leaders11", "HasNotDenied <- Always3", "ParticipantsAgree"),
    "home-ignores-lenders": Run("LendAB_WriteA", "Leaders12", "LentVector <- NothingLent", "NoReplyIsDirty"),
    "home-before-votes": _calm("LendAB_WriteB", "HomeTs <- OwnClock", "AcknowledgedIsDurable"),
    "home-past-locks": _calm("LendAB_TryAB", "IsHomeFree <- Always3", "StrictlySerializable"),
    "lend-past-places": _calm("LendAB_RunAB", "MayLend <- Always3", "NoReplyIsDirty"),
}


def check(jar: Path, name: str, run: Run, reports: Path = REPORTS) -> tuple[str, str]:
    """Runs TLC. Returns the theorem that it found violated, empty if none, and how many states it has seen.

    Raises: RuntimeError if it did not come to an end.
    """
    constants = ["Home <- KeyPerShard", f"Leaders <- {run.leaders}", f"Workload <- {run.workload}", run.rule]
    constants += [f"Wall <- {run.clocks}", "" if run.resolves else "Resolve <- Never3"]
    reports.mkdir(parents=True, exist_ok=True)
    config, report = reports / f"{name}.cfg", reports / f"{name}.txt"
    checks = THEOREMS + ("" if run.lags else "ACTION_CONSTRAINT ChosenAtOnce\nVIEW WithoutPast\n")
    config.write_text("SPECIFICATION Spec\nCONSTANTS\n  " + "\n  ".join(constants) + checks, encoding="utf-8")
    java = ["java", "-Xmx3g", "-XX:+UseSerialGC", "-cp", str(jar.resolve()), "tlc2.TLC"]
    options = ["-deadlock", "-cleanup", "-metadir", str(reports / f"{name}.states"), "-config", str(config.resolve())]
    if run.walks:
        options += ["-simulate", f"num={run.walks}", "-depth", "60"]
    with report.open("w", encoding="utf-8") as output:
        subprocess.run([*java, *options, "Check.tla"], cwd=SPEC, stdout=output, stderr=output, check=False)
    said = report.read_text(encoding="utf-8")
    violated = re.search(r"Error: (?:Invariant|Action property) (\w+) is violated", said)
    states = re.findall(r"([\d,]+) (?:distinct states found|states checked)", said)
    if not states or (violated is None and "Error:" in said):
        raise RuntimeError(f"TLC did not come to an end; see {report}")
    return "" if violated is None else violated[1], states[-1]


def main() -> None:
    """Checks everything, or what is named."""
    jar, names = Path(sys.argv[1]), sys.argv[2:]
    wrong = 0
    for name, run in RUNS.items():
        if names and name not in names:
            continue
        started = os.times().children_user
        theorem, states = check(jar, name, run)
        wrong += theorem != run.fails
        verdict = "holds" if not theorem else f"{theorem} fails"
        expected = "" if theorem == run.fails else f"   WRONG: expected was {run.fails or 'nothing'}"
        seconds = os.times().children_user - started
        print(f"{name:24} {verdict:28} {states:>9} states {seconds:5.0f} s{expected}", flush=True)
    sys.exit(wrong > 0)


if __name__ == "__main__":
    main()
