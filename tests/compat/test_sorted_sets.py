"""Sorted sets against a real redis-server."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.compat.harness import (
    Differential,
    floats,
    integers,
    keys,
    members,
    optional,
    request,
    scores,
    sequences,
    several,
    shape_of,
    unchecked,
)

FILL = ["ZADD z 1 a 2 b 2 bb 3 c 4 d 5.5 e", "ZADD l 0 a 0 b 0 c 0 d 0 e 0 f 0 g"]

CASES: dict[str, list[Any]] = {
    "zadd": [
        "ZADD z 1 a", "ZADD z 1 a", "ZADD z 2 a 3 b", "ZRANGE z 0 -1 WITHSCORES", "ZADD z", "ZADD z 1", "ZADD z 1 a 2",
        "ZADD z nx", "ZADD z nx 1", "ZADD z foo bar", "ZADD z 1 a foo b", "ZSCORE z a", "ZADD z nan a", "ZADD z inf a",
        "ZADD z -inf b", "ZRANGE z 0 -1 WITHSCORES", "ZADD z +inf c Infinity d 1e400 e", "ZADD z 0x10 h", "ZSCORE z h",
        "ZADD z 1e-400 t", "ZADD z 0E-8 t", "ZADD z 5. u .5 v", "ZSCORE z u", "ZSCORE z v", ["ZADD", "z", " 1", "s"],
        ["ZADD", "z", "1 ", "s"], ["ZADD", "z", "", "s"], "ZADD z 1_0 s", "ZADD z 0x1p3 p", "ZSCORE z p", "ZADD z 1 1",
        "ZADD q 1 x 2 x 3 x", "ZSCORE q x", "SET s 1", "ZADD s 1 a", "ZADD s XX 1 a", "ZADD s foo a", "ZADD z - a",
        "ZADD z 9007199254740993 big 0.1 tenth 1e17 e17 1e21 e21 123456789012345678 long -0 zero 1e-5 small",
        "ZRANGE z 0 -1 WITHSCORES", "ZADD z 0x g", "ZADD z 1e g", "ZADD z 1e+2 g", "ZSCORE z g", "ZADD z infi g",
    ],
    "zadd_options": [
        "ZADD z NX 1 a", "ZADD z NX 2 a", "ZSCORE z a", "ZADD z XX 2 a 3 b", "ZCARD z", "ZADD z XX CH 3 a",
        "ZADD z CH 3 a 4 b", "ZADD z CH 4 a 4 b", "ZADD z NX XX 1 a", "ZADD z GT LT 1 a", "ZADD z GT NX 1 a",
        "ZADD z NX LT 1 a", "ZADD z NX XX GT 1", "ZADD z GT 1 a", "ZADD z GT CH 10 a", "ZADD z LT CH 20 a",
        "ZADD z LT CH 5 a 5 n", "ZADD z GT XX CH 7 a 7 m", "ZRANGE z 0 -1 WITHSCORES", "ZADD z INCR 1 a",
        "ZADD z INCR 1 a 2 b", "ZADD z NX INCR 1 a", "ZADD z XX INCR 1 nope", "ZADD z GT INCR -1 a",
        "ZADD z GT INCR 1 a", "ZADD z LT INCR 1 a", "ZADD z LT INCR -1 a", "ZADD z INCR 0 a", "ZADD z INCR inf a",
        "ZADD z INCR -inf a", "ZADD z INCR nan a", "ZADD n XX 1 a", "EXISTS n", "ZADD n XX INCR 1 a",
        "ZADD z ch ch 1 a",
        "ZADD z incr CH 5 c", "ZADD z NX INCR inf a", "ZADD z INCR 1 new", "ZADD z nx incr 1 new2", "ZADD z NX",
        "ZADD z GT INCR inf d", "ZADD z XX GT INCR 0 d", "ZADD z CH 1 a a 2", "ZADD z CH 1 dup 2 dup 2 dup 1 dup",
        "ZADD z GT CH 1 dd 2 dd 1 dd", "ZADD z NX CH 1 ee 2 ee",
    ],
    "zincrby": [
        "ZINCRBY z 1 a", "ZINCRBY z 1.5 a", "ZINCRBY z -4 a", "ZINCRBY z foo a", "ZINCRBY z nan a", "ZINCRBY z inf a",
        "ZINCRBY z -inf a", "ZINCRBY z -inf b", "ZINCRBY z 0 b", "SET s 1", "ZINCRBY s 1 a", "ZINCRBY z 0 zero",
        "ZINCRBY z 0.1 t", "ZINCRBY z 0.2 t", "ZRANGE z 0 -1 WITHSCORES", "ZINCRBY z 1",
    ],
    "zrem": [
        *FILL, "ZREM z a nope a b", "ZREM z nope", "ZREM nope a", "ZCARD z", "ZREM z bb c d e", "EXISTS z", "ZREM z a",
        "SET s 1", "ZREM s a", "ZREM s", "ZCARD s", "ZCARD nope",
    ],
    "scores": [
        *FILL, "ZSCORE z e", "ZSCORE z nope", "ZSCORE nope a", "ZMSCORE z a nope e", "ZMSCORE nope a b", "ZMSCORE z",
        "SET s 1", "ZSCORE s a", "ZMSCORE s a", "ZADD z 1.1 f 1e22 g 1e-7 h 100 i -0.0 j", "ZMSCORE z f g h i j",
    ],
    "ranks": [
        *FILL, "ZRANK z a", "ZRANK z bb", "ZREVRANK z bb", "ZRANK z nope", "ZRANK nope a", "SET s 1", "ZRANK s a",
        "ZREVRANK z e", "ZREVRANK z a", "ZRANK z", "ZREVRANK nope a",
    ],
    "zrange": [
        *FILL, "ZRANGE z 0 -1", "ZRANGE z 1 2", "ZRANGE z -3 -2", "ZRANGE z 5 1", "ZRANGE z 0 100", "ZRANGE z -100 1",
        "ZRANGE z 100 200", "ZRANGE z -1 -100", "ZRANGE z 0 -1 WITHSCORES", "ZRANGE z 0 -1 REV",
        "ZRANGE z 1 2 REV WITHSCORES", "ZRANGE z 0 -1 REV REV", "ZRANGE z 0 -1 BYSCORE BYSCORE", "ZRANGE z a b",
        "ZRANGE z 0 1.5", "ZRANGE z 0 9223372036854775808", "ZRANGE z 0 9223372036854775807",
        "ZRANGE z -9223372036854775808 9223372036854775807", "ZRANGE z 0 -1 LIMIT 0 1", "ZRANGE z 0 -1 LIMIT 1 -1",
        "ZRANGE z 0 -1 LIMIT 1", "ZRANGE z 0 -1 LIMIT a b", "ZRANGE z 0 -1 FOO", "ZRANGE z 2 4 BYSCORE",
        "ZRANGE z 2 4 BYSCORE WITHSCORES WITHSCORES", "ZRANGE z (2 (4 BYSCORE", "ZRANGE z 4 2 BYSCORE",
        "ZRANGE z 4 2 BYSCORE REV", "ZRANGE z (4 2 BYSCORE REV LIMIT 1 1", "ZRANGE z -inf +inf BYSCORE LIMIT 1 2",
        "ZRANGE z -inf +inf BYSCORE LIMIT -1 2", "ZRANGE z -inf +inf BYSCORE LIMIT 2 -5",
        "ZRANGE z 0 0 BYSCORE LIMIT 0 0",
        "ZRANGE z -inf +inf BYSCORE LIMIT 100 2", "ZRANGE z a b BYSCORE", "ZRANGE z 1 nan BYSCORE",
        "ZRANGE z ( 3 BYSCORE",
        ["ZRANGE", "z", "", "3", "BYSCORE"], ["ZRANGE", "z", " 1", "( 3", "BYSCORE"], ["ZRANGE", "z", "1", "3 ",
        "BYSCORE"],
        "ZRANGE z ((1 3 BYSCORE", "ZRANGE z 1e400 inf BYSCORE", "ZRANGE z -1e400 inf BYSCORE LIMIT 0 1",
        "ZRANGE l [b [d BYLEX", "ZRANGE l (b (d BYLEX", "ZRANGE l - + BYLEX", "ZRANGE l + - BYLEX",
        "ZRANGE l + - BYLEX REV",
        "ZRANGE l [d [b BYLEX REV LIMIT 1 1", "ZRANGE l b d BYLEX", "ZRANGE l [b d BYLEX", "ZRANGE l -x + BYLEX",
        "ZRANGE l - + BYLEX WITHSCORES", "ZRANGE l [ [zzz BYLEX", "ZRANGE l ( ( BYLEX", "ZRANGE l - - BYLEX",
        "ZRANGE l + + BYLEX", "ZRANGE l - + BYLEX LIMIT 2 3", "ZRANGE nope 0 -1", "ZRANGE nope a b", "SET s 1",
        "ZRANGE s 0 -1", "ZRANGE s a b", "ZRANGE z 0 1 BYSCORE BYLEX", "ZRANGE z 0 -1 withscores limit 0 2 byscore",
    ],
    "old_ranges": [
        *FILL, "ZREVRANGE z 0 -1", "ZREVRANGE z 0 1 WITHSCORES", "ZREVRANGE z 0 -1 REV", "ZREVRANGE z 0 1 BYSCORE",
        "ZREVRANGE z 0 1 LIMIT 0 1", "ZREVRANGE nope 0 1", "ZRANGEBYSCORE z 2 4", "ZRANGEBYSCORE z (2 4 WITHSCORES",
        "ZRANGEBYSCORE z -inf +inf LIMIT 1 2 WITHSCORES", "ZRANGEBYSCORE z 2 4 REV", "ZRANGEBYSCORE z 2 4 BYSCORE",
        "ZRANGEBYSCORE z 2 x", "ZREVRANGEBYSCORE z 4 2", "ZREVRANGEBYSCORE z 2 4",
        "ZREVRANGEBYSCORE z +inf -inf LIMIT 1 2",
        "ZREVRANGEBYSCORE z (4 (2 WITHSCORES", "ZRANGEBYLEX l [b [e", "ZRANGEBYLEX l - + LIMIT 1 2",
        "ZRANGEBYLEX l - + WITHSCORES", "ZREVRANGEBYLEX l [e [b", "ZREVRANGEBYLEX l + - LIMIT 1 2", "ZRANGEBYLEX l b e",
        "ZRANGEBYSCORE z 0 1 LIMIT 0", "ZRANGEBYSCORE z 2 2", "ZRANGEBYSCORE z (2 2", "ZRANGEBYSCORE z 2 (2",
        "ZCOUNT z 2 4", "ZCOUNT z (2 +inf", "ZCOUNT z -inf (2", "ZCOUNT z 4 2", "ZCOUNT z a b", "ZCOUNT nope 1 2",
        "ZLEXCOUNT l - +", "ZLEXCOUNT l [b (e", "ZLEXCOUNT l + -", "ZLEXCOUNT l b e", "ZLEXCOUNT nope - +", "SET s 1",
        "ZCOUNT s 0 1", "ZLEXCOUNT s - +", "ZCOUNT s a b", "ZRANGEBYSCORE s 0 1", "ZREVRANGE s 0 1",
    ],
    "zrangestore": [
        *FILL, "ZRANGESTORE d z 0 1", "ZRANGE d 0 -1 WITHSCORES", "ZRANGESTORE d z 2 4 BYSCORE",
        "ZRANGE d 0 -1 WITHSCORES", "ZRANGESTORE d z +inf -inf BYSCORE REV LIMIT 0 2", "ZRANGE d 0 -1 WITHSCORES",
        "ZRANGESTORE d l [b [c BYLEX",
        "ZRANGE d 0 -1 WITHSCORES", "ZRANGESTORE d z 0 1 WITHSCORES", "ZRANGESTORE d z 5 1", "EXISTS d", "SET d 1",
        "ZRANGESTORE d z 0 0", "TYPE d", "ZRANGESTORE d nope 0 1", "EXISTS d", "SET s 1", "ZRANGESTORE d s 0 1",
        "ZRANGESTORE z z 1 2", "ZRANGE z 0 -1", "ZRANGESTORE d z 0 -1 LIMIT 0 1", "ZRANGESTORE d z a b",
        "SET e 1 EX 100", "ZRANGESTORE e z 0 -1", "TTL e",
    ],
    "zremrange": [
        *FILL, "ZREMRANGEBYRANK z 1 2", "ZRANGE z 0 -1", "ZREMRANGEBYRANK z -1 -1", "ZREMRANGEBYRANK z 5 1",
        "ZREMRANGEBYRANK z a b", "ZREMRANGEBYRANK nope 0 1", "ZREMRANGEBYSCORE z (1 3", "ZRANGE z 0 -1",
        "ZREMRANGEBYSCORE z x y", "ZREMRANGEBYSCORE nope 0 1", "ZREMRANGEBYLEX l [b (d", "ZRANGE l 0 -1",
        "ZREMRANGEBYLEX l x y", "ZREMRANGEBYLEX l - +", "EXISTS l", "ZREMRANGEBYRANK z 0 -1", "EXISTS z", "SET s 1",
        "ZREMRANGEBYRANK s 0 1", "ZREMRANGEBYRANK s a b", "ZREMRANGEBYSCORE s 0 1", "ZREMRANGEBYLEX s - +",
    ],
    "zpop": [
        *FILL, "ZPOPMIN z", "ZPOPMAX z", "ZPOPMIN z 2", "ZPOPMAX z 0", "ZPOPMAX z -1", "ZPOPMAX z x", "ZPOPMAX z 1 2",
        "ZPOPMAX z 100", "ZPOPMIN z", "ZPOPMIN z 5", "EXISTS z", "SET s 1", "ZPOPMIN s", "ZPOPMIN s 0", "ZPOPMIN s -1",
        "ZPOPMIN l 9223372036854775807", "ZPOPMIN nope 9223372036854775808", "ZPOPMIN nope x",
    ],
    "zmpop": [
        *FILL, "ZMPOP 1 z MIN", "ZMPOP 2 nope z MAX", "ZMPOP 2 z l MIN COUNT 2", "ZMPOP 1 nope MIN", "ZMPOP 0 z MIN",
        "ZMPOP -1 z MIN", "ZMPOP x z MIN", "ZMPOP 1 z FOO", "ZMPOP 1 z", "ZMPOP 2 z MIN", "ZMPOP 1 z MIN COUNT",
        "ZMPOP 1 z MIN COUNT 0", "ZMPOP 1 z MIN COUNT x", "ZMPOP 1 z MIN COUNT 1 COUNT 1", "ZMPOP 1 z MIN FOO 1",
        "ZMPOP 1 z MIN COUNT 1 FOO", "ZMPOP 1 z MAX COUNT 100", "EXISTS z", "SET s 1", "ZMPOP 2 s l MIN",
        "ZMPOP 2 l s MIN", "ZMPOP 3 nope l s MAX", "ZMPOP 9223372036854775807 z MIN", "ZMPOP 1 s MIN COUNT 0",
    ],
    "blocking": [
        *FILL, "BZPOPMIN z 0", "BZPOPMAX nope z 1", "BZPOPMIN z l x", "BZPOPMIN z -1", "BZMPOP 1 1 z MIN",
        "BZMPOP 1 2 nope z MAX COUNT 2", "BZMPOP x 1 z MIN", "BZMPOP -1 1 z MIN", "BZMPOP 1 0 z MIN",
        "BZMPOP x 0 z MIN",
        "BZMPOP 1 1 z FOO", "BZMPOP x 1 z FOO", "SET s 1", "BZPOPMIN s 0", "BZPOPMIN nope s 0", "BZPOPMIN z s 0",
        "BZMPOP 1 1 s MIN", unchecked("BZPOPMIN nope inf"), unchecked("BZPOPMIN nope 1e20"), "BZPOPMIN nope nan",
        "BZPOPMIN s x",
        "BZPOPMIN nope 0.01", "BZPOPMAX nope 0.01", "BZMPOP 0.01 1 nope MIN",
    ],
    "aggregates": [
        "ZADD a 1 x 2 y 3 z", "ZADD b 10 y 20 z 30 w", "SADD s x y q", "ZADD i inf x -inf y", "ZADD j -inf x inf y",
        "ZUNION 2 a b", "ZUNION 2 a b WITHSCORES", "ZUNION 2 a b WEIGHTS 2 0.5 WITHSCORES",
        "ZUNION 2 a b AGGREGATE MIN WITHSCORES", "ZUNION 2 a b AGGREGATE max WITHSCORES", "ZUNION 3 a b s WITHSCORES",
        "ZUNION 2 a s WEIGHTS 1 5 AGGREGATE SUM WITHSCORES", "ZUNION 2 i j WITHSCORES",
        "ZUNION 2 i j WEIGHTS 0 0 WITHSCORES", "ZINTER 2 i j WEIGHTS 0 0 WITHSCORES",
        "ZINTER 2 i a WEIGHTS 0 1 AGGREGATE MIN WITHSCORES", "ZINTER 2 a i WEIGHTS 1 0 AGGREGATE MAX WITHSCORES",
        "ZUNION 2 i a WEIGHTS 0 1 AGGREGATE MIN WITHSCORES", "ZINTER 2 a b WITHSCORES", "ZINTER 3 a b s",
        "ZINTER 2 a a WITHSCORES", "ZINTER 2 a nope", "ZINTER 1 a WEIGHTS 3 WITHSCORES", "ZDIFF 2 a b WITHSCORES",
        "ZDIFF 2 a a", "ZDIFF 2 a nope", "ZDIFF 2 nope a", "ZDIFF 2 a s", "ZDIFF 2 s a WITHSCORES",
        "ZDIFF 1 s WITHSCORES",
        "ZUNION 1 nope", "ZUNION 0 a", "ZUNION -1 a", "ZUNION x a", "ZUNION 3 a b", "ZUNION 1 a FOO",
        "ZUNION 1 a WEIGHTS", "ZUNION 1 a WEIGHTS x", "ZUNION 1 a WEIGHTS nan", "ZUNION 1 a AGGREGATE",
        "ZUNION 1 a AGGREGATE foo", "ZUNION 2 a b WEIGHTS 1", "ZUNION 1 a WEIGHTS 1 WEIGHTS 2 WITHSCORES",
        "ZDIFF 1 a WEIGHTS 1", "ZDIFF 1 a AGGREGATE SUM", "ZDIFF 0 a", "ZINTER 0 a", "ZINTERCARD 2 a b",
        "ZINTERCARD 2 a b LIMIT 1", "ZINTERCARD 2 a b LIMIT 0", "ZINTERCARD 2 a b LIMIT -1", "ZINTERCARD 2 a b LIMIT x",
        "ZINTERCARD 2 a b LIMIT", "ZINTERCARD 0 a", "ZINTERCARD x a", "ZINTERCARD 2 a nope", "ZINTERCARD 2 a s",
        "ZINTERCARD 2 a b WITHSCORES", "ZINTERCARD 2 a b LIMIT 5 LIMIT 1", "SET str 1", "ZUNION 2 a str",
        "ZUNION 2 str a FOO", "ZDIFF 2 a str", "ZINTERCARD 1 str", "ZUNIONSTORE d 2 a b", "ZRANGE d 0 -1 WITHSCORES",
        "ZUNIONSTORE d 2 a b WITHSCORES", "ZINTERSTORE d 2 a b WEIGHTS 2 3", "ZRANGE d 0 -1 WITHSCORES",
        "ZDIFFSTORE d 2 a b", "ZRANGE d 0 -1 WITHSCORES", "ZDIFFSTORE d 2 a a", "EXISTS d", "ZINTERSTORE str 2 a nope",
        "EXISTS str", "ZUNIONSTORE a 2 a b", "ZRANGE a 0 -1 WITHSCORES", "ZUNIONSTORE d 0 a", "ZINTERSTORE d 0 a",
        "ZDIFFSTORE d 0 a", "ZUNIONSTORE d 1", "SET t 1 EX 100", "ZUNIONSTORE t 1 a", "TTL t",
        "ZADD p 0.1 m", "ZADD r 0.2 m 1 n", "ZADD u 0.3 m 1 n 1 o", "ZUNION 3 u r p WITHSCORES",
        "ZINTER 3 r u p WITHSCORES",
    ],
    "zrandmember": [
        *FILL, shape_of("ZRANDMEMBER z"), shape_of("ZRANDMEMBER z 2"), shape_of("ZRANDMEMBER z -10"),
        shape_of("ZRANDMEMBER z 100"), shape_of("ZRANDMEMBER z 3 WITHSCORES"), shape_of("ZRANDMEMBER z -9 WITHSCORES"),
        "ZRANDMEMBER z 0", "ZRANDMEMBER nope", "ZRANDMEMBER nope 3", "ZRANDMEMBER z x", "ZRANDMEMBER z 1 FOO",
        "ZRANDMEMBER z 1 WITHSCORES x", "SET s 1", "ZRANDMEMBER s", "ZRANDMEMBER s 0", "ZRANDMEMBER s x",
        "ZRANDMEMBER z -9223372036854775808", "ZRANDMEMBER z -9223372036854775807 WITHSCORES",
        "ZRANDMEMBER z 9223372036854775807 WITHSCORES", "ZRANDMEMBER nope 0 FOO",
    ],
    "zscan": [
        *FILL, "ZSCAN z 0", "ZSCAN z 0 MATCH b*", "ZSCAN z 0 COUNT 2", "ZSCAN z 0 COUNT 0", "ZSCAN z 0 COUNT x",
        "ZSCAN z 0 FOO", "ZSCAN z 0 MATCH", "ZSCAN z 0 COUNT 5 COUNT", "ZSCAN z 0 COUNT 0 COUNT", "ZSCAN z x",
        "ZSCAN z 18446744073709551616", "ZSCAN nope 0", "ZSCAN nope x", "ZSCAN nope 0 FOO", "SET s 1", "ZSCAN s 0",
        "ZSCAN z 0 TYPE zset", ["ZSCAN", "z", " 0"], ["ZSCAN", "z", ""], "ZSCAN z +0", "ZSCAN z 0 NOVALUES",
        "ZADD w 0.1 a inf b -inf c -0 d 1e20 e", "ZSCAN w 0", "ZSCAN z 0 match [a-b] COUNT 100", "ZSCAN z 0x0",
    ],
    "large": [
        *[
            ["ZADD", "big", *[word for n in range(at, at + 50) for word in (n * 7 % 300, f"m{n}")]]
            for at in range(0, 300, 50)
        ],
        "ZCARD big", "ZRANGE big 0 -1 WITHSCORES", "ZRANK big m17", "ZREVRANK big m17", "ZRANGE big 100 250 REV",
        "ZCOUNT big 10 (200", "ZPOPMIN big 60", "ZPOPMAX big 70", "ZRANGEBYSCORE big 100 150 LIMIT 5 10",
        "ZREMRANGEBYRANK big 10 90", "ZRANGE big 0 -1 WITHSCORES", "ZUNIONSTORE d 2 big big",
        "ZRANGE d 0 -1 WITHSCORES",
        shape_of("ZRANDMEMBER big 5 WITHSCORES"), shape_of("ZRANDMEMBER big -5"), "ZREMRANGEBYSCORE big -inf inf",
    ],
}  # fmt: skip


@pytest.mark.parametrize("name", CASES)
def test_cases(differential: Differential, name: str) -> None:
    differential.check(CASES[name])


_BOUNDS = st.builds(lambda prefix, score: prefix + score, st.sampled_from([b"", b"("]), scores)
_LEX = st.one_of(
    st.sampled_from([b"-", b"+", b"m"]),
    st.builds(lambda prefix, member: prefix + member, st.sampled_from([b"[", b"("]), members),
)
_PAIRS = st.lists(st.tuples(scores, members).map(list), min_size=1, max_size=5).map(
    lambda pairs: [word for pair in pairs for word in pair]
)
_FEW_SCORES = st.sampled_from([b"0", b"1", b"2"])
_FEW_PAIRS = st.lists(st.tuples(_FEW_SCORES, members).map(list), min_size=1, max_size=8).map(
    lambda pairs: [word for pair in pairs for word in pair]
)
_OPTIONS = several(st.sampled_from([b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR", b"ch"]), 0, 3)
_LIMIT = optional("LIMIT", integers, integers)
_INPUTS = st.lists(keys, min_size=1, max_size=3).flatmap(
    lambda names: st.tuples(
        st.just([b"%d" % len(names), *names]),
        st.one_of(st.just([]), several(scores, len(names), len(names)).map(lambda weights: [b"WEIGHTS", *weights])),
        optional("AGGREGATE", st.sampled_from(["SUM", "MIN", "MAX"])),
    ).map(lambda parts: [word for part in parts for word in part])
)
_WITH_SCORES = optional("WITHSCORES")
_COUNTED_KEYS = several(keys, 1, 3).map(lambda names: [b"%d" % len(names), *names])
_END = st.sampled_from(["MIN", "MAX"])

CHANGES = [
    request("ZADD", keys, _OPTIONS, _PAIRS),
    request("ZADD", keys, _FEW_PAIRS),
    request("ZADD", keys, _FEW_PAIRS),
    request("ZINCRBY", keys, floats, members),
    request("ZREM", keys, several(members)),
    request(st.sampled_from(["ZPOPMIN", "ZPOPMAX"]), keys, optional(integers)),
    request("ZMPOP", _COUNTED_KEYS, _END, optional("COUNT", integers)),
    request("ZREMRANGEBYRANK", keys, integers, integers),
    request("ZREMRANGEBYSCORE", keys, _BOUNDS, _BOUNDS),
    request("ZREMRANGEBYLEX", keys, _LEX, _LEX),
    request("ZRANGESTORE", keys, keys, _BOUNDS, _BOUNDS, "BYSCORE", optional("REV"), _LIMIT),
    request("ZRANGESTORE", keys, keys, integers, integers, optional("REV")),
    request(st.sampled_from(["ZUNIONSTORE", "ZINTERSTORE"]), keys, _INPUTS),
    request("ZDIFFSTORE", keys, _COUNTED_KEYS),
    request("SADD", keys, several(members)),
    request("DEL", keys),
]
READS = [
    request("ZRANGE", keys, integers, integers, optional("REV"), _WITH_SCORES),
    request("ZRANGE", keys, "0", "-1", "WITHSCORES"),
    request("ZRANGE", keys, _BOUNDS, _BOUNDS, "BYSCORE", optional("REV"), _LIMIT, _WITH_SCORES),
    request("ZCOUNT", keys, _BOUNDS, _BOUNDS),
    request(st.sampled_from(["ZRANK", "ZREVRANK"]), keys, members),
    request("ZMSCORE", keys, several(members)),
    request(st.sampled_from(["ZUNION", "ZINTER"]), _INPUTS, _WITH_SCORES),
    request("ZDIFF", _COUNTED_KEYS, _WITH_SCORES),
    request("ZCARD", keys),
]


@given(requests=sequences(*CHANGES, *READS, max_size=30))
def test_random(differential: Differential, requests: list[list[bytes]]) -> None:
    # Ranges by member are defined for equal scores only, so what they remove otherwise is left out.
    kept = [one for one in requests if one[0] != b"ZREMRANGEBYLEX"]
    differential.check(kept)


@given(
    names=several(members, 1, 12),
    queries=st.lists(
        st.one_of(
            request("ZRANGE", "k", _LEX, _LEX, "BYLEX", optional("REV"), _LIMIT),
            request("ZLEXCOUNT", "k", _LEX, _LEX),
            request("ZREMRANGEBYLEX", "k", _LEX, _LEX),
        ),
        min_size=1,
        max_size=8,
    ),
)
def test_random_ranges_of_members(differential: Differential, names: list[bytes], queries: list[list[bytes]]) -> None:
    differential.check([["ZADD", "k", *[word for name in names for word in ("0", name)]], *queries])
