"""The command line of `makoctl go-back`, which hands the data and the clients to a Redis."""

import argparse
from collections.abc import Callable
from dataclasses import replace

from makoredis.admin.options import arguments
from makoredis.admin.options.tls_options import add_options, tls_of
from makoredis.base.scalars import secret_variable
from makoredis.client.wire import Address, Outcome

COMMAND = "go-back"


def add_parser(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    parser = add(COMMAND, "copy all data to a Redis, make it the master without losing a write, and move the clients")
    place = arguments.host_and_port
    parser.add_argument("redis", type=place, metavar="HOST:PORT", help="the Redis, at the address that clients use")
    parser.add_argument(
        "--sentinel", type=place, metavar="HOST:PORT", help="any of the Sentinels that name the cluster"
    )
    parser.add_argument("--replace", action="store_true", help="also if the Redis has data that no cut-over has left")
    parser.add_argument("--redis-user", default="default", help="ACL user on the Redis; password: $REDISCLI_AUTH")
    login = "ACL user on the Sentinels; password: $MAKOREDIS_SENTINEL_PASSWORD"
    parser.add_argument("--sentinel-user", default="default", help=login)
    add_options(parser, "redis-")
    listen = "the address of this machine that the Redis replicates from (default: a free port)"
    parser.add_argument("--listen", type=place, metavar="HOST:PORT", help=listen)
    certificate = "a certificate that a Redis with tls-replication trusts (default: --redis-cert)"
    parser.add_argument("--replica-cert", metavar="FILE", help=certificate)
    parser.add_argument("--replica-key", metavar="FILE", help="the private key of that certificate")
    bound = "how much log each node keeps while the Redis loads its copy (default: 1gb)"
    parser.add_argument("--node-log-max", type=arguments.size, default="1gb", metavar="BYTES", help=bound)


def run(address: Address, options: argparse.Namespace) -> Outcome:
    """Raises: Failed, Refused, OSError."""
    from makoredis.copying.to_redis.new_redis import Options
    from makoredis.copying.to_redis.way_back import go_back

    host, port = options.redis
    redis = Address(host, port, options.redis_user, secret_variable("REDISCLI_AUTH"), tls_of(options, "redis-"))
    sentinel = None
    if options.sentinel is not None:
        (host, port), password = options.sentinel, secret_variable("MAKOREDIS_SENTINEL_PASSWORD")
        sentinel = replace(redis, host=host, port=port, user=options.sentinel_user, password=password)
    files = (
        (options.replica_cert, options.replica_key) if options.replica_cert else (options.redis_cert, options.redis_key)
    )
    wanted = Options(options.replace, options.listen, files, options.node_log_max, options.timeout)
    return go_back(address, redis, sentinel, wanted)
