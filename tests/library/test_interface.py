"""What the interface does, over both transports."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from itertools import islice
from random import Random

import pytest

import makoredis
from makoredis.library import transaction
from tests.cluster.processes import wait_for


def fill(table, keys):
    with table.write_batch() as batch:
        for key in keys:
            batch.put(key, key)


def keys_of(rows):
    return [key for key, _ in rows]


def test_single_keys(db):
    assert db.get(b"a") is None and not db.exists(b"a")
    db.put("ä", bytearray(b"1"))
    db.put(b"", b"")
    assert db.get("ä".encode()) == db.redis().get("ä") == b"1"
    assert db.get(b"") == b"" and db.exists(b"")
    assert not db.insert(b"", b"x") and db.insert(b"new", b"x")
    db.delete(b"")
    db.delete(b"never there")
    assert list(db.scan()) == [(b"new", b"x"), ("ä".encode(), b"1")]
    assert db.redis(decode_responses=True).get("new") == "x"


@pytest.mark.parametrize(
    ("call", "error"),
    [
        (lambda db: db.put(1, b""), TypeError),
        (lambda db: db.put(b"a", None), TypeError),
        (lambda db: db.scan(1), TypeError),
        (lambda db: db.put(b"__table__:t:a", b""), ValueError),
        (lambda db: db.table("a:b"), ValueError),
        (lambda db: db.table(""), ValueError),
        (lambda db: db.run(print, attempts=0), ValueError),
        (lambda db: db.scan(prefix=1), TypeError),
        (lambda db: db.scan(limit=-1), ValueError),
        (lambda db: db.put(b"a", b"", ttl="1"), TypeError),
        (lambda db: db.put(b"a", b"", ttl=0), ValueError),
        (lambda db: db.put(b"a", b"", ttl=float("nan")), ValueError),
        (lambda db: db.write_batch().put(b"a", b"", ttl=1e18), ValueError),
    ],
)
def test_bad_arguments(embedded, call, error):
    with pytest.raises(error):
        call(embedded)


def test_other_types_and_expiry(db):
    db.redis().zadd("b", {"ada": 3})
    db.redis().setbit("a", 1, 1)
    db.redis().set("c", 1, px=1)
    wait_for(lambda: db.get("c") is None, "the key expires")
    for reader in (db, db.transaction(), db.snapshot()):
        assert reader.exists("b") and list(reader.scan()) == [(b"a", b"@")] and reader.get("a") == b"@"
        with pytest.raises(makoredis.DatabaseError, match="WRONGTYPE"):
            reader.get("b")
    with db.transaction() as txn:
        assert not txn.insert("b", "x") and txn.count() == 1
        txn.delete_range("b", None)
    assert db.redis().keys() == [b"a"]


def test_scans_are_ordered_and_lazy(db):
    keys = sorted([b"%04d" % number for number in range(700)] + [b"", b"+", b"-", b"\xff", b"\xff\0"])
    fill(db, keys)
    assert keys_of(db.scan()) == keys == keys_of(db.scan(reverse=True))[::-1]
    assert keys_of(db.scan(b"-", b"0002")) == [b"-", b"0000", b"0001"]
    assert keys_of(db.scan(None, b"+")) == [b""]
    assert db.count(b"b", b"a") == db.count(None, b"") == 0
    rows = db.scan(b"0")
    next(rows)
    db.delete(b"0600")
    assert b"0600" not in keys_of(rows)


def test_tables_are_separate(db):
    users, other = db.table("users"), db.table("users2")
    for table in (db, users, other):
        fill(table, [b"A", b"z"])
    users.put(b"z", b"user")
    assert db.tables() == ["users", "users2"] and (db.name, users.name) == ("", "users")
    assert keys_of(db.scan(reverse=True)) == [b"z", b"A"]
    assert list(users.scan(b"B")) == [(b"z", b"user")]
    with db.transaction() as txn:
        txn.table("users2").put(b"copy", txn.table("users").get(b"z"))
    db.delete_range(None, None)
    users.delete_range(None, None)
    assert db.count() == 0 and db.tables() == ["users2"] and other.get(b"copy") == b"user"


def test_a_batch_is_written_whole_or_not_at_all(db):
    fill(db, [b"a", b"b", b"c"])
    batch = db.write_batch()
    batch.put(b"a1", b"dropped")
    batch.delete_range(b"a", b"c")
    batch.put(b"b", b"kept")
    batch.table("t").put(b"k", b"v")
    assert len(batch) == 3 and db.count() == 3
    batch.write()
    assert len(batch) == 0 and list(db.scan()) == [(b"b", b"kept"), (b"c", b"c")] and db.table("t").count() == 1
    with pytest.raises(KeyError), db.write_batch() as batch:
        batch.delete(b"b")
        raise KeyError
    assert db.exists(b"b")


def test_a_snapshot_stays_as_it_was(db):
    fill(db, [b"a", b"b", b"c"])
    fill(db.table("t"), [b"k"])
    with db.snapshot() as whole, db.snapshot(b"b", b"c") as part, db.table("t").snapshot() as table:
        db.redis().flushall()
        assert keys_of(whole.scan(reverse=True)) == [b"c", b"b", b"a"] and whole.get(b"d") is None
        assert whole.table("t").get(b"k") == table.get(b"k") == b"k" and keys_of(table.scan()) == [b"k"]
        assert keys_of(part.scan()) == [b"b"]
        for outside in (lambda: part.get(b"a"), lambda: part.count(b"b", b"d"), lambda: table.table("u").count()):
            with pytest.raises(makoredis.DatabaseError, match="outside"):
                outside()
    with pytest.raises(makoredis.DatabaseError, match="closed"):
        whole.get(b"a")


def test_an_exception_rolls_back_and_an_ended_transaction_refuses(db):
    with pytest.raises(KeyError), db.transaction() as txn:
        txn.put(b"a", b"1")
        assert txn.get(b"a") == b"1" and db.get(b"a") is None
        raise KeyError
    assert db.get(b"a") is None
    for call in (lambda: txn.put(b"a", b"2"), lambda: txn.get(b"a"), txn.count, txn.commit):
        with pytest.raises(makoredis.DatabaseError, match="ended"):
            call()


def test_transactions_agree_with_a_dict(db):
    rng, names, model = Random(3), [b"%02d" % number for number in range(60)], {}
    for step in range(40):
        with db.transaction() as txn:
            for _ in range(8):
                choice, (start, end) = rng.random(), sorted(rng.sample(names, 2))
                if choice < 0.35:
                    for key in rng.sample(names, 15):
                        txn.put(key, b"%d" % step)
                        model[key] = b"%d" % step
                elif choice < 0.5:
                    txn.delete(start)
                    model.pop(start, None)
                elif choice < 0.55:
                    txn.delete_range(start, end)
                    model = {key: value for key, value in model.items() if not start <= key < end}
                elif choice < 0.7:
                    assert txn.get(start) == model.get(start)
                else:
                    reverse, limit = rng.random() < 0.5, rng.choice((1, 5, None))
                    rows = sorted((row for row in model.items() if start <= row[0] < end), reverse=reverse)
                    assert list(islice(txn.scan(start, end, reverse=reverse), limit)) == rows[:limit]
        assert dict(db.scan()) == model


def first(txn, **options):
    return next(txn.scan(b"a", b"z", **options))


@pytest.mark.parametrize(
    ("read", "change", "conflicts"),
    [
        (lambda txn: txn.get(b"c"), ("SET", "c", "new"), True),
        (lambda txn: txn.get(b"c"), ("DEL", "c"), True),
        (lambda txn: txn.get(b"d"), ("SET", "d", ""), True),
        (lambda txn: txn.exists(b"d"), ("SADD", "d", "x"), True),
        (lambda txn: txn.get(b"c"), ("SET", "e", "new"), False),
        (lambda txn: txn.count(b"a", b"z"), ("SET", "y", "phantom"), True),
        (lambda txn: txn.count(b"a", b"z"), ("DEL", "e"), True),
        (lambda txn: txn.count(b"a", b"z"), ("SET", "e", "new"), True),
        (lambda txn: txn.count(b"a", b"z"), ("SET", "z", "outside"), False),
        (lambda txn: txn.count(b"m", b"n"), ("SET", "m", "phantom"), True),
        (first, ("SET", "b", "earlier"), True),
        (first, ("SET", "d", "not reached"), False),
        (lambda txn: first(txn, reverse=True), ("SET", "f", "later"), True),
        (lambda txn: first(txn, reverse=True), ("SET", "d", "not reached"), False),
    ],
)
@pytest.mark.parametrize("writes", [True, False])
def test_what_conflicts(embedded, read, change, conflicts, writes):
    embedded.redis().flushall()
    fill(embedded, [b"c", b"e"])
    txn = embedded.transaction()
    txn.get(b"~")
    read(txn)
    if writes:
        txn.put(b"~", b"written")
    embedded.redis().execute_command(*change)
    if conflicts:
        with pytest.raises(makoredis.Conflict):
            txn.commit()
    else:
        txn.commit()
    assert embedded.exists(b"~") == (writes and not conflicts)


def test_run_retries_a_function_that_failed_on_an_inconsistent_view(db):
    fill(db, [b"a", b"b"])
    calls = []

    def check(txn):
        calls.append(txn.get(b"a"))
        if len(calls) == 1:
            db.delete_range(None, None)
        assert (calls[-1] is None) == (txn.get(b"b") is None)
        return "done"

    assert db.run(check) == "done" and calls == [b"a", None]
    with pytest.raises(ZeroDivisionError):
        db.run(lambda txn: txn.count() / 0)

    def always_late(txn):
        txn.put(b"n", txn.get(b"n") or b"")
        calls.append(db.redis().incr("n"))

    with pytest.raises(makoredis.Conflict):
        db.run(always_late, attempts=3)
    assert calls[2:] == [1, 2, 3]


def test_threads_cannot_overbook_a_range(db):
    def book(seat):
        return db.run(lambda txn: txn.count(b"seat:", b"seat;") < 5 and txn.insert(b"seat:%d" % seat, b""))

    with ThreadPoolExecutor(6) as pool:
        assert sum(pool.map(book, range(24))) == db.count() == 5


def test_a_transaction_scans_only_so_much(db, monkeypatch):
    monkeypatch.setattr(transaction, "SCANNED_ROWS_MAX", 2)
    fill(db, [b"a", b"b", b"c"])
    with pytest.raises(makoredis.DatabaseError, match="may scan 2 rows"):
        db.run(lambda txn: txn.count())


@pytest.mark.parametrize("rules", [["~*", "+@all", "-del"], ["~*", "+@all", "-set"], ["~a", "%R~*", "+@all"]])
def test_a_commit_that_acl_refuses_writes_nothing(embedded, rules):
    embedded.redis().flushall()
    fill(embedded, [b"b"])
    embedded.redis().execute_command("ACL", "SETUSER", "limited", "reset", "on", ">pw", *rules)
    with makoredis.connect(embedded.url, username="limited", password="pw") as db:
        batch = db.write_batch()
        batch.delete_range(b"b", b"c")
        batch.put(b"a", b"1")
        with pytest.raises(makoredis.DatabaseError, match="permissions"):
            batch.write()
    assert keys_of(embedded.scan()) == [b"b"]


def test_a_commit_is_refused_whole_if_a_selector_forbids_a_later_put(embedded):
    embedded.redis().flushall()
    rules = ("~*", "+@all", "-set", "(+set ~a*)")
    embedded.redis().execute_command("ACL", "SETUSER", "selective", "reset", "on", ">pw", *rules)
    with makoredis.connect(embedded.url, username="selective", password="pw") as db:
        batch = db.write_batch()
        batch.put(b"a1", b"1")
        batch.put(b"b1", b"1")
        with pytest.raises(makoredis.DatabaseError, match="permissions"):
            batch.write()
    assert keys_of(embedded.scan()) == []


@pytest.mark.long
def test_large_transactions(db):
    fill(db, [b"%06d" % number for number in range(150_000)])
    assert db.snapshot().count() == 150_000
    db.run(lambda txn: txn.put(b"count", b"%d" % txn.count(None, b"099000")))
    db.delete_range(b"0", b"2")
    assert list(db.scan()) == [(b"count", b"99000")]


def test_get_with_a_default(db):
    db.put(b"empty", b"")
    with db.transaction() as txn, db.snapshot() as snapshot:
        for view in (db, txn, snapshot):
            assert (view.get(b"missing", 7), view.get(b"empty", 7), view.get(b"missing", default=b"")) == (7, b"", b"")


@pytest.mark.parametrize("name", [None, "t"])
def test_scan_by_prefix_and_limit(db, name):
    keys = [b"", b"_", b"a", b"a\0", b"ab", b"a\xff", b"a\xff\xff", b"b", b"\xff", b"\xff\xff", b"\xff\xff1"]
    fill(db.table("u"), keys)
    table = db if name is None else db.table(name)
    fill(table, keys)
    with table.transaction() as txn, table.snapshot() as snapshot:
        for view in (table, txn, snapshot):
            for prefix in keys:
                expected = [key for key in keys if key.startswith(prefix)]
                assert keys_of(view.scan(prefix=prefix)) == expected
                assert keys_of(view.scan(prefix=prefix, limit=2, reverse=True)) == expected[::-1][:2]
            assert keys_of(view.scan(b"aa", b"a\xff\0", prefix="a")) == [b"ab", b"a\xff"]
            assert keys_of(view.scan(b"c", prefix="a")) == keys_of(view.scan(limit=0)) == []
            assert view.count(prefix="a") == 5


def test_put_with_a_ttl(db):
    db.put(b"a", b"1", ttl=1000)
    with db.transaction() as txn, db.write_batch() as batch:
        txn.put(b"b", b"2", ttl=timedelta(seconds=2000))
        txn.put(b"lasting", b"", ttl=1)
        txn.put(b"lasting", b"3")
        batch.put(b"c", b"4", ttl=3000.0)
        batch.put(b"brief", b"5", ttl=0.0001)
    assert [round(db.redis().ttl(key), -3) for key in "abc"] == [1000, 2000, 3000]
    assert db.redis().ttl("lasting") == -1
    wait_for(lambda: not db.exists(b"brief"), "the key has expired")
    assert [value for _, value in db.scan()] == [b"1", b"2", b"4", b"3"]


def test_run_refuses_functions_whose_body_would_not_run(db):
    async def coroutine(txn):
        txn.put(b"a", b"1")

    async def async_generator(txn):
        yield txn.put(b"a", b"1")

    def generator(txn):
        yield txn.put(b"a", b"1")

    def wrapper(txn):
        txn.put(b"a", b"1")
        return coroutine(txn)

    for function in (coroutine, async_generator, generator, partial(generator), wrapper):
        with pytest.raises(TypeError, match="ordinary function"):
            db.run(function)
    assert not db.exists(b"a")
