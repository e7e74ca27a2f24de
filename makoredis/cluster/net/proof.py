"""The challenge and response by which two nodes prove to each other that they know the secret (docs/adr/0276).

    caller ── Challenge, with its nonce ──▶ called
           ◀─ its nonce ──────────────────
           ── Hello, with its proof ──────▶
           ◀─ its proof, or zeros ────────

* The caller proves first, so a stranger that calls gets nothing against which it could guess the secret.
* A proof covers its role, both nonces and both node ids, so it is of no use in another call or at another node.

Left out: what follows the handshake is neither encrypted nor signed. That needs `tls-cluster`.
"""

import hmac
import secrets
from typing import Final

NONCE_BYTES: Final = 32
PROOF_BYTES: Final = 32
NO_PROOF: Final = bytes(PROOF_BYTES)
CALLER: Final = b"caller"
CALLED: Final = b"called"
PROOF_REQUIRED: Final = "the cluster's feature level requires a proof of the secret, and the caller has sent none"
"""0.10.0 sends the secret itself if it has missed level 10. After exactly this refusal, it calls with a proof."""


def new_nonce() -> bytes:
    return secrets.token_bytes(NONCE_BYTES)


def proof(secret: bytes, role: bytes, nonces: bytes, caller: int, called: int) -> bytes:
    """Returns the proof of one side. `nonces` has the caller's first."""
    return hmac.digest(secret, b"makoredis %b %d %d %b" % (role, caller, called, nonces), "sha256")


class Call:
    """The caller's side of one handshake."""

    def __init__(self, secret: bytes, caller: int, called: int) -> None:
        self.nonce = new_nonce()
        self._secret = secret
        self._nodes = caller, called
        self._received = b""

    def receive(self, data: bytes) -> bytes:
        """Returns the proof for the hello if these bytes complete the other node's nonce; otherwise nothing."""
        had_nonce = len(self._received) >= NONCE_BYTES
        self._received += data
        return b"" if had_nonce or len(self._received) < NONCE_BYTES else self._proof(CALLER)

    def is_proven(self) -> bool:
        """Returns whether the other node has shown that it knows the secret, and is the one that was dialled."""
        return hmac.compare_digest(self._received[NONCE_BYTES : NONCE_BYTES + PROOF_BYTES], self._proof(CALLED))

    def rest(self) -> bytes:
        """Returns what has come behind the other node's proof."""
        return self._received[NONCE_BYTES + PROOF_BYTES :]

    def _proof(self, role: bytes) -> bytes:
        return proof(self._secret, role, self.nonce + self._received[:NONCE_BYTES], *self._nodes)
