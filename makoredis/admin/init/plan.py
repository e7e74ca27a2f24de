"""What `makoredis init` has decided for a cluster. `cluster.json` has it, so a new field needs a default."""

import secrets
from typing import Literal

import msgspec

from makoredis.base.addresses import DEFAULT_PORT
from makoredis.base.config import PEER_PORT_OFFSET


class Ports(msgspec.Struct):
    """Every host has these ports, under the names that a node's file gives them. 0 means closed."""

    tls_port: int = DEFAULT_PORT
    peer_port: int = DEFAULT_PORT + PEER_PORT_OFFSET
    http_port: int = 9380
    port: int = 0
    sentinel_port: int = 0
    sentinel_tls_port: int = 26379


class OldSentinels(msgspec.Struct):
    """These are the Sentinels of the Redis that the cluster takes over."""

    master_name: str
    kind: Literal["sentinel_port", "sentinel_tls_port"]
    """This field of `Ports` serves their clients."""
    port: int
    hosts: list[str]
    """These hosts of the cluster have a Sentinel at that port."""
    elsewhere: list[str]
    """These are the addresses of the other Sentinels."""
    other_masters: list[str]


class Plan(msgspec.Struct):
    """The files of a later host are derived from this."""

    zones: dict[str, str]
    """These are the hosts with a node, each with its zone."""
    maxmemory: str
    archiver: str
    archive: str
    origin: str = msgspec.field(default_factory=lambda: secrets.token_hex(16))
    """A host takes files only from the folder with this id."""
    ports: Ports = msgspec.field(default_factory=Ports)
    parameters: dict[str, str] = {}
    """The nodes get these parameters of the old Redis."""
    is_open: bool = False
    """Whether the default user needs no password, as at the old Redis."""
    sentinels: OldSentinels | None = None

    def hosts(self) -> list[str]:
        return [*dict.fromkeys([*self.zones, self.archiver])]

    def needs_certificates(self) -> bool:
        """Returns whether every TLS client, and so every tool, has to show a certificate."""
        return self.parameters.get("tls-auth-clients") == "yes"
