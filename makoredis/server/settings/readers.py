"""What the log's readers get of the settings: users with their password hashes, and no password.

The logins are logged as text, because CONFIG GET returns them on every node. They are removed when an entry is read,
not when it is written, so that this also covers the entries of earlier releases.
"""

from makoredis.base.record import changed, wire_encode
from makoredis.data.effects import Effect, SetString
from makoredis.server.settings.model import LOGINS, Settings, decode_settings
from makoredis.server.settings.replication import KEY
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import decode_payload


def without_secrets(payload: bytes) -> bytes:
    """Returns an entry of the metadata group as an archiver or a consumer may see it."""
    if KEY not in payload:
        return payload
    entry = decode_payload(payload)
    records = [changed(each, effects=[*map(_public, each.effects)]) for each in entry.transactions]
    return encode_payload(changed(entry, transactions=records))


def _public(effect: Effect) -> Effect:
    if not isinstance(effect, SetString) or effect.key != KEY:
        return effect
    settings = decode_settings(effect.value)
    entries = {key: value for key, value in settings.entries.items() if key not in LOGINS}
    return changed(effect, value=wire_encode(Settings(settings.version, entries, is_whole=settings.is_whole)))
