"""Idempotent producers, XNACK and the lag of consumer groups, against Redis 8.8."""

# ruff: noqa: F811 - the fixtures are imported

from makoredis.data.config import DataConfig
from makoredis.data.rdb.payload import dump, restore
from tests.compat.harness import Request, arguments, parse_reply
from tests.compat.newer_servers import drawn, redis_8  # noqa: F401

FUTURE = "9000000000000-0"
"""Behind this id, `*` gives the same ids on both sides."""


def _without_times(tree):
    """Leaves out what a clock decides: a time of delivery, and an idle time unless it says that there is none."""
    letter, content = tree
    if letter == b":":
        return "time" if int(content) > 10**12 and len(content) == 13 else content
    if not isinstance(content, list):
        return tree
    if len(content) == 4 and content[0][0] == b"$" and content[2][0] == b":" and 0 <= int(content[2][1]) < 10**6:
        content = [*content[:2], content[3]]
    if (b"$", b"nacked-count") in content and content[(at := content.index((b"$", b"nacked-count"))) + 1][1] == b"0":
        content = content[:at] + content[at + 2 :]
    return [_without_times(child) for child in content]


def timeless(requests):
    return [Request(arguments(each), _without_times) for each in requests]


PRODUCERS = """
XADD k IDMP <p> <i> MAXLEN,2|| * f <i>
XADD k NOMKSTREAM| IDMPAUTO <p> * f,<i>|f,a,g,b|g,b,f,a|g,b,g,b|fa,<i>
XADD k|no|s NOMKSTREAM IDMP,<p>,<i>|IDMPAUTO,<p> IDMPAUTO,p|| *|*|1-1|9-* f v
XADD k IDMP|IDMPAUTO * f|
XIDMPRECORD k|k|k|no|s r|<none> <i> <id>
XCFGSET k|k|k|no|s IDMP-MAXSIZE,<n>|IDMP-DURATION,<seconds>|x|IDMP-MAXSIZE IDMP-DURATION,<seconds>|IDMP-MAXSIZE,2||
XDEL k <id>
XINFO STREAM k
"""


def test_idempotent_producers(redis_8):
    blanks = {"<p>": ["p", "p", "q", ""], "<i>": [*"abcd", ""], "<n>": [2, 3, 100, 0, 10_001, "x"], "<none>": [""]}
    blanks |= {"<seconds>": [100, 500, 0, 86_401], "<id>": [*(f"9000000000000-{n}" for n in range(6)), "x"]}
    for requests in drawn(PRODUCERS, blanks, 60):
        start = ["SET s x", f"XADD k {FUTURE} f v", "XADD k IDMP p first * f v"]
        # Redis drops a producer's first record, and we its oldest one. Only XIDMPRECORD can make them differ.
        requests.sort(key=lambda words: words[-1] if words[0] == "XIDMPRECORD" else "")
        redis_8.check(timeless([*start, *requests]))
        redis_8.check_events([*start, *requests[:10]])


RELEASES = """
XADD k * f v
XREADGROUP GROUP g c|d COUNT 2 STREAMS k >|>|0
XREADGROUP GROUP g d COUNT,1|COUNT,3| CLAIM 100000 STREAMS k >
XNACK k g SILENT|FAIL|FATAL IDS 1,<id>|3,<id>,<id>,<id> RETRYCOUNT,7|FORCE|||
XNACK k|no|s g|g|h FAIL|x FORCE|RETRYCOUNT,-1|RETRYCOUNT,x|| IDS,1,<id>|IDS,0,1|IDS,2,1|IDS,1,x|FORCE,FORCE,FORCE x|||
XCLAIM k g d 100000|0|99999999999999 <id> JUSTID|FORCE|
XAUTOCLAIM k g c 100000|99999999999999 0 COUNT,2| JUSTID|
XACK k g <id>
XDEL k <id>
XACKDEL k g DELREF|ACKED IDS 1 <id>
XGROUP DELCONSUMER k g c|d
XPENDING k g -,+,10|IDLE,100000,-,+,10|-,+,10,d|
XINFO STREAM k FULL
XINFO GROUPS k
"""


def test_released_entries(redis_8):
    start = ["SET s x", f"XADD k {FUTURE} f v", *["XADD k * f v"] * 4, "XCFGSET k IDMP-MAXSIZE 5"]
    start += ["XGROUP CREATE k g 0", "XREADGROUP GROUP g c COUNT 4 STREAMS k >"]
    for requests in drawn(RELEASES, {"<id>": [f"9000000000000-{n}" for n in range(8)]}, 60):
        redis_8.check(timeless([*start, *requests]))


LAGS = """
XADD k MAXLEN,<n>||| * f v
XADD k * f v
XREADGROUP GROUP g|h c COUNT <n> STREAMS k >
XTRIM k MAXLEN <n>
XDEL k <id>
XGROUP SETID k g|h <id>|$|0
XINFO GROUPS k
XINFO GROUPS k
"""


def test_lags(redis_8):
    start = [f"XADD k {FUTURE} f v", "XGROUP CREATE k g 0", "XGROUP CREATE k h $"]
    for requests in drawn(LAGS, {"<id>": [f"9000000000000-{n}" for n in range(15)], "<n>": range(5)}, 80):
        redis_8.check([*start, *requests], [2])


def _ask(side, *words):
    return parse_reply(side.execute(arguments(words)))[0][1]


def test_a_group_that_has_caught_up_after_a_trim_has_no_lag(redis_8):
    additions = [f"XADD k {number} f v" for number in range(1, 1011)]
    read = "XREADGROUP GROUP g c STREAMS k >"
    for side in (redis_8.ours, redis_8.theirs):
        side.reset(2)
        for line in ["XGROUP CREATE k g 0 MKSTREAM", *additions[:10], read, *additions[10:], "XTRIM k MAXLEN 100"]:
            _ask(side, *line.split())
        assert _ask(side, "XINFO", "GROUPS", "k")[0][1][-1] == (b":", b"100")
        _ask(side, *read.split())
        assert _ask(side, "XINFO", "GROUPS", "k")[0][1][-1] == (b":", b"0")


def test_dumps_keep_producers_and_released_entries(redis_8):
    lines = [f"XADD k {FUTURE} f v", "XCFGSET k IDMP-DURATION 900", "XADD k IDMP q i * f v", "XADD k IDMP q i * f v"]
    lines += ["XADD k IDMPAUTO p * a b c d a b", "XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >"]
    lines += ["XNACK k g FATAL IDS 2 9000000000000-2 9000000000000-0"]
    retries = ["XADD k IDMPAUTO p * c d a b a b", "XADD k IDMP q i * x y", "XINFO STREAM k FULL"]
    retries += ["XREADGROUP GROUP g d CLAIM 100000 STREAMS k >"]
    sides = redis_8.ours, redis_8.theirs
    for side in sides:
        side.reset(2)
        for line in lines:
            _ask(side, *line.split())
    ours, theirs = [_ask(side, "DUMP", "k") for side in sides]
    for payload in (ours, theirs):
        redis_8.check(timeless([["RESTORE", "k", 0, payload], *retries, "XLEN k"]))
        assert _ask(redis_8.theirs, "XLEN", "k") == b"3"


def test_a_plain_stream_of_redis_8_keeps_the_form_of_redis_7(redis_8):
    redis_8.check(["XADD k 1 f v", "XGROUP CREATE k g 0"], [2])
    assert dump(restore(_ask(redis_8.theirs, "DUMP", "k")), DataConfig())[-10] == 10
