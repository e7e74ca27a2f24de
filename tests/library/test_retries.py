"""A write whose reply is lost is repeated under MAKO ONCE, wherever the server allows that."""

import socket
import threading
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

import pytest
from redis.crc import key_slot

import makoredis
from makoredis.library.once import OnceWrite


@contextmanager
def losing(url, marker):
    """The URL of a relay that passes on the first request with a marker, drops its reply, and is gone for good."""
    listener = socket.create_server(("127.0.0.1", 0))

    def relay():
        target, is_lost = ("127.0.0.1", urlsplit(url).port), threading.Event()
        with suppress(OSError), listener.accept()[0] as client, socket.create_connection(target) as server:
            threading.Thread(target=forward, args=(client, server, is_lost), daemon=True).start()
            while (data := server.recv(1 << 16)) and not (is_lost.is_set() and data.replace(b"+QUEUED\r\n", b"")):
                client.sendall(data)
            listener.close()
            client.shutdown(socket.SHUT_RDWR)

    def forward(client, server, is_lost):
        with suppress(OSError):
            while data := client.recv(1 << 16):
                if marker in data:
                    is_lost.set()
                server.sendall(data)

    address = f"redis://127.0.0.1:{listener.getsockname()[1]}"
    threading.Thread(target=relay, daemon=True).start()
    with listener:
        yield address


def count(txn):
    txn.put(b"n", b"marker %d" % (int(txn.get(b"n", b"0").split()[-1]) + 1))


@pytest.fixture
def url(embedded):
    embedded.redis().flushall()
    return embedded.url


def test_a_commit_is_repeated_through_another_node(url):
    with losing(url, b"marker") as first, makoredis.connect(first, url) as db:
        db.run(count)
        assert list(db.scan()) == [(b"n", b"marker 1")] and db.tables() == []
        assert db.redis().dbsize() == 2, "the record stays, since the first copy might still arrive"


def test_a_repeated_insert_has_the_first_answer(url):
    with losing(url, b"marker") as first, makoredis.connect(first, url) as db:
        db.put(b"other", b"")
        assert db.insert(b"k", b"marker")
        assert not db.insert(b"k", b"")


def test_the_outcome_is_unknown_if_no_node_answers(url, embedded):
    with (
        losing(url, b"marker") as only,
        makoredis.connect(only, timeout=2) as db,
        pytest.raises(makoredis.UnknownOutcome),
    ):
        db.run(count)
    assert embedded.get(b"n") == b"marker 1"


@pytest.mark.parametrize("rules", [["~n", "+@all"], ["~*", "+@all", "-multi"], ["~*", "+@all", "-exec"]])
def test_without_mako_once_a_write_is_sent_once(url, embedded, rules):
    embedded.redis().execute_command("ACL", "SETUSER", "plain", "reset", "on", ">pw", *rules)
    with losing(url, b"marker 2") as first, makoredis.connect(first, url, username="plain", password="pw") as db:
        db.run(count)
        with pytest.raises(makoredis.UnknownOutcome):
            db.run(count)
        assert db.get(b"n") == b"marker 2"


def test_deletions_work_when_memory_is_full(url, embedded):
    with makoredis.connect(url) as db:
        db.put(b"k", b"v")
        embedded.redis().config_set("maxmemory", 1)
        try:
            with pytest.raises(makoredis.DatabaseError, match="maxmemory"):
                db.put(b"l", b"v")
            db.delete(b"k")
        finally:
            embedded.redis().config_set("maxmemory", 0)
        assert db.redis().keys() == []


@pytest.mark.parametrize("key", [b"plain", b"a{tag}b", b"open{"])
def test_the_record_is_in_the_slot_of_its_key(key):
    for words in (["SET", key, b""], ["EVAL", b"", 1, key]):
        assert key_slot(OnceWrite(words, 1).key) == key_slot(key)


def test_a_write_notifies_of_its_own_key_alone(url):
    with makoredis.connect(url) as db, db.redis().pubsub(ignore_subscribe_messages=True) as listener:
        db.redis().config_set("notify-keyspace-events", "EAn")
        listener.psubscribe("__keyevent@0__:*")
        listener.get_message(timeout=10)
        db.put(b"k", b"v")
        db.delete(b"k")
        heard = [listener.get_message(timeout=10) for _ in range(3)]
        db.redis().config_set("notify-keyspace-events", "")
    assert [(each["channel"][15:], each["data"]) for each in heard] == [(b"new", b"k"), (b"set", b"k"), (b"del", b"k")]
