"""The precedence between a node's files and what was set at run time."""

from makoredis.server.settings.model import DEFAULT_USER, Edit, Settings, Source, edited, is_open
from makoredis.server.users.user import User, user_from

OPEN = [b"on", b"nopass", b"~*", b"+@all"]


def after(*edits: dict, settings: Settings = Settings()) -> Settings:  # noqa: B008
    numbered = [Edit(**edit, number=number) for number, edit in enumerate(edits, 1)]
    return edited(settings, 1, numbered)


def password(word: bytes, source: Source = Source.COMMAND) -> dict:
    return {"key": b"requirepass", "value": [word], "default_user": OPEN, "source": source}


def accepts(settings: Settings, word: bytes) -> bool:
    return user_from(b"", settings.entries[DEFAULT_USER]).accepts(word)


def test_an_edited_file_counts_like_a_command() -> None:
    assert accepts(after(password(b"a", Source.EDITED_FILE)), b"a")
    assert accepts(after(password(b"a"), password(b"b", Source.EDITED_FILE)), b"b")


def test_a_file_never_removes_the_password() -> None:
    opened = {"key": DEFAULT_USER, "value": OPEN, "source": Source.EDITED_FILE}
    for edit in (password(b"", Source.EDITED_FILE), opened):
        assert not is_open(after(password(b"a"), edit).entries[DEFAULT_USER])
    assert is_open(after(password(b"a"), password(b"")).entries[DEFAULT_USER])


def test_what_a_node_has_saved_is_no_edit_for_another_that_reads_the_file() -> None:
    edits = [password(b"a"), password(b"a", Source.SAVED_FILE), password(b"b"), password(b"a", Source.EDITED_FILE)]
    assert accepts(after(*edits), b"b")


def test_a_new_password_keeps_the_default_users_rules() -> None:
    narrowed = {"key": DEFAULT_USER, "value": OPEN, "rules": [b"-flushall"]}
    assert b"-flushall" in after(narrowed, password(b"a", Source.EDITED_FILE)).entries[DEFAULT_USER]


def test_rules_make_the_same_user() -> None:
    user = User(b"u")
    for rule in [b"on", b">p", b"%R~a)", b"&(c", b"+@read", b"-get", b"+select|0", b"+config|get", b"(~b* +@all -del)"]:
        user.apply(rule, allows_all_channels=False)
    assert user_from(b"u", user.rules()).describe() == user.describe()
