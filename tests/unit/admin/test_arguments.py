"""What people type is understood, or refused with the forms that are."""

from argparse import ArgumentTypeError

import pytest

from makoredis.admin.ctl import options
from makoredis.admin.options import arguments
from makoredis.admin.tools import follow, rdb_tool

MINUTE, DAY = 60_000_000, 86_400_000_000
NOON = 1_798_372_800_000_000


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", "/home/operator")


UNDERSTOOD = {
    "duration": {
        **{"30m": 30 * MINUTE, "6MIN": 6 * MINUTE, "1H30M": 90 * MINUTE, "1M60S": 2 * MINUTE, "30m 1h": 90 * MINUTE},
        **{"7D": 7 * DAY, "26 weeks": 182 * DAY, "1.5d": 36 * 60 * MINUTE, "1d5m": DAY + 5 * MINUTE},
    },
    "timeout": {"0": 0, "2.5": 2.5, "2min": 120, "1e300": arguments.TIMEOUT_SECONDS_MAX},
    "size": {"1gb": 1 << 30, "512Mi": 1 << 29, "1.5 GB": 3 << 29, "1k": 1000, "4096": 4096},
    "moment": {
        **dict.fromkeys(("2026-12-27T12:00Z", "20261227T120000Z", "2026-12-27 13:00:00 +0100", "2026-12-27t12z"), NOON),
        **{"2026-12-27 06:30-05:30": NOON, "2026-12-27T12:00:00,000001999Z": NOON + 1, "LATEST": "latest"},
    },
    "archive_place": {
        **{text: text for text in ("s3://b", "s3://my.bucket/a b/c/", "s3", "./s3:/b", "/mnt/a:b", "at-10:41")},
        **{"S3://b/P": "s3://b/P", "~/archive": "/home/operator/archive"},
    },
    "file": {text: text for text in ("2026-12-27T10:41:07+01:00.backup", "./-", "a$b", "/dev/stdin")},
    "host": {"db-1.example": "db-1.example", "::1": "::1", "[::1]": "::1", "fe80::1%eth0": "fe80::1%eth0"},
    "host_and_port": {"db:1": ("db", 1), "[::1]:6379": ("::1", 6379)},
}
REFUSED = {
    "duration": {
        "minutes or months": ["6M", "6 M", "1w6M", "1m15d", "1M 2W"],
        "such as 90s": ["", "7", "6mo", "6 months", "1y", "500ms", "-1d", "1,5d", "P7D", "1:30", "1h30", "1e3s"],
    },
    "timeout": {"such as 90s": ["5M", "soon", "-1", "nan", "1,5"]},
    "size": {"such as 500mb": ["", "0", "-1gb", "1,5gb", "1.000", "10%", "1 gig", "1e9", "100mbit"]},
    "moment": {
        "minutes or months": ["2M ago"],
        "is not a duration": ["1 month ago"],
        "no time zone": ["2026-12-27", "2026-12-27 10:41", "2026-12-27+01:00"],
        "such as 2026": [
            *("2026-12-27 10.41Z", "2026-12-27T10:41.5Z", "2026-12-27T10:41:07:250Z", "2026-12-27T10:41+01:75"),
            *("2026-12-27 10:41 CET", "2026-12-27 10:41 PM Z", "12/27/2026 10:41Z", "1798372800", "10:41Z", "10m"),
        ],
    },
    "archive_place": {
        "s3://BUCKET/PREFIX": [
            *("s3:/bucket/prod", "s3:bucket", "s3//bucket", "s3:\\\\bucket", "s3:///bucket", "s3://", " s3://b", ""),
            *("s3a://b", "gs://b", "https://host/b", "file:///a", "arn:aws:s3:::b", "b.s3.amazonaws.com/prod", "C:\\a"),
            *(
                "nas:/a",
                "nas:a",
                "me@nas:a",
                "-",
                "'a'",
                "\u201ca\u201d",
                "a ",
                "$DIR/a",
                "/a/$(DIR)",
                "~nobody-here/a",
            ),
            *("s3://${BUCKET}/a", "s3://b/$PREFIX", "s3://b/a?region=x", "s3://b/*", "s3://b/../a", "s3://b/a "),
        ],
        "AWS_ENDPOINT_URL": ["s3://minio:9000/b", "s3://s3.amazonaws.com/b"],
    },
    "file": {"name a local file": ["s3://b/a", "s3:/b/a", "-", ""], "name a file": ["missing/"]},
    "host": {"a host alone": ["db:6380", "redis://db", "[::1]:6380", "me@db"]},
    "port": {"1 to 65535": ["0", "71916", "-1", "x"]},
    "host_and_port": {"such as db1:6379": ["db", "redis://db:6379", "db:6379/0", "::1", "db:71916"]},
}


@pytest.mark.parametrize("kind", UNDERSTOOD)
def test_understood(kind):
    assert {text: getattr(arguments, kind)(text) for text in UNDERSTOOD[kind]} == UNDERSTOOD[kind]


@pytest.mark.parametrize(
    ("kind", "text", "error"),
    [(kind, text, error) for kind, cases in REFUSED.items() for error, texts in cases.items() for text in texts],
)
def test_refused(kind, text, error):
    with pytest.raises(ArgumentTypeError, match=error):
        getattr(arguments, kind)(text)


def test_an_odd_name_that_exists_is_taken_unless_it_looks_like_a_url(tmp_path):
    for name in ("nas:a", "$DIR", "~", "s3:/bucket"):
        (tmp_path / name).mkdir(parents=True)
    for text in ("nas:a", "$DIR/new", "~", "./s3:/bucket"):
        assert arguments.archive_place(text) == text
    with pytest.raises(ArgumentTypeError, match=r"put \./ in front"):
        arguments.archive_place("s3:/bucket")


@pytest.mark.parametrize(
    ("main", "words"),
    [
        (options.parse, "archive --keep 6M a"),
        (options.parse, "backup s3://bucket/a"),
        (options.parse, "restore --at latest s3:/bucket/a"),
        (options.parse, "restore --at latest s3://id:secret@bucket/a"),
        (options.parse, "--host redis://me:secret@db status"),
        (rdb_tool.main, "export -"),
        (rdb_tool.main, "import --port 71916 a.rdb"),
        (follow.main, "redis://me:secret@db:6379"),
    ],
)
def test_the_tools_refuse_with_status_2_and_repeat_no_secret(main, words, capsys, tmp_path):
    with pytest.raises(SystemExit, match="2"):
        main(words.split())
    assert "secret@" not in capsys.readouterr().err and not list(tmp_path.iterdir())
