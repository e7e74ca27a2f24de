"""The command line of `makoredis follow`, which takes over a Redis or keeps a standby of a makoredis."""

import argparse
import tempfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path

from makoredis.admin.options.arguments import directory, server, size
from makoredis.admin.options.tls_options import add_options, tls_of
from makoredis.admin.tools.key_tools import add_server_options, address_of, carry_out, compare_kinds
from makoredis.base.addresses import address_text
from makoredis.base.scalars import secret_variable
from makoredis.client.seeds import first_responding
from makoredis.client.wire import Address, Failed
from makoredis.copying.cutover.sentinels import Sentinels
from makoredis.copying.from_redis.follow import Follower
from makoredis.copying.from_redis.takeover import abandon
from makoredis.copying.loader.target import Target
from makoredis.copying.protection import default_user, has_protection, is_exposed, open_copy
from makoredis.copying.standby import following


def main(arguments: list[str]) -> int:
    """Runs `follow …` until SIGINT or SIGTERM. Returns the exit status."""
    options = _parser().parse_args(arguments)
    host, port = options.source[0]

    def run() -> str:
        password, tls = secret_variable("REDISCLI_AUTH"), tls_of(options, "source-")
        source = first_responding([Address(at[0], at[1], options.source_user, password, tls) for at in options.source])
        target = address_of(options, is_service=True)
        sentinels = None
        if options.master_name is not None:
            word = secret_variable("MAKOREDIS_SENTINEL_PASSWORD")
            sentinels = Sentinels(replace(source, user=options.sentinel_user, password=word), options.master_name)
            source = sentinels.master(source)
        cuts_over = options.cut_over or sentinels is not None
        if options.users and not (target.logs_in or options.cert) and source.user == target.user:
            target = replace(target, password=source.password)  # it is about to get that password
        if options.abandon:
            with closing(Target(target)) as client:
                return abandon(client, source.place)
        replaces, verifies = options.replace, options.verify
        with tempfile.TemporaryDirectory(prefix="makoredis-", dir=options.folder) as folder:
            if not (options.resume_only or following.is_meant(source, target)):
                if len(options.source) > 1 and sentinels is None:
                    raise Failed(f"{source.place} is no running makoredis; a Redis is named by one address")
                follower = Follower(source, target, Path(folder), options.timeout or 0.0)
                if not options.users:
                    _check_protection(source, target)
                follower.plan(sentinels, cuts_over=cuts_over, copies_users=options.users)
                done = follower.run(replaces=replaces, verifies=verifies, keeps_others=options.keep_others)
                compare_kinds(source, target)  # the takeover has made them alike where it could
                return done
            if cuts_over:
                raise Failed(f"{source.place} is no Redis to cut over from; for a makoredis, use `makoctl switchover`")
            if options.keep_others:
                raise Failed("--keep-others needs a Redis as the source; a standby has only its source's data")
            compare_kinds(source, target)
            tempfile.tempdir = options.folder
            copy = following.Following(source, target, Path(folder), options.node_log_max, copies_users=options.users)
            with closing(copy):
                return copy.run(replaces=replaces, verifies=verifies, only_resumes=options.resume_only)

    return carry_out(run, address_text(host, port) if port else host)


def _check_protection(source: Address, target: Address) -> None:
    if has_protection(theirs := default_user(source)) and is_exposed(theirs, default_user(target)):
        raise open_copy(target, offers_users=True)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="makoredis follow",
        description="Copy all keys of a running Redis or makoredis, then replicate its writes until Ctrl-C. "
        "The copy of a makoredis is a read-only standby, which resumes after any stop.",
    )
    source = "the source, its socket, or a Sentinel; several nodes of a makoredis or Sentinels, with commas"
    parser.add_argument("source", metavar="HOST:PORT", type=_places, help=source)
    name = "take over the master of this name from the Sentinel at HOST:PORT; it implies --cut-over"
    parser.add_argument("--master-name", metavar="NAME", help=name)
    login = "ACL user on the Sentinels; password: $MAKOREDIS_SENTINEL_PASSWORD"
    parser.add_argument("--sentinel-user", default="default", help=login)
    cut = "at Ctrl-C, stop the Redis's writes for good, and take the last ones"
    parser.add_argument("--cut-over", action="store_true", help=cut)
    parser.add_argument("--source-user", default="default", help="ACL user on the source; password: $REDISCLI_AUTH")
    folder = "directory for the temporary copy of the data (default: the system's)"
    parser.add_argument("--folder", type=directory, help=folder)
    start = parser.add_mutually_exclusive_group()
    overwrite = (
        "overwrite existing keys, and delete the stale keys of an unfinished takeover; "
        "from a makoredis, delete all data first unless the standby can resume"
    )
    start.add_argument("--replace", action="store_true", help=overwrite)
    resume = "never begin a copy, but wait until the target is a standby; for a service that is always restarted"
    start.add_argument("--resume-only", action="store_true", help=resume)
    give_up = "end an unfinished takeover from this Redis: keep what was copied, and let it expire"
    start.add_argument("--abandon", action="store_true", help=give_up)
    others = "keep the target's keys, functions and indexes that the Redis lacks, instead of refusing to begin"
    parser.add_argument("--keep-others", action="store_true", help=others)
    users = "give the target the source's users and passwords; a standby's other users are deleted"
    parser.add_argument("--users", action="store_true", help=users)
    bound = "how much log each node of a makoredis source keeps for the standby (default: 1gb)"
    parser.add_argument("--node-log-max", type=size, default="1gb", metavar="BYTES", help=bound)
    parser.add_argument("--verify", action="store_true", help="compare all values with the source at the end")
    add_options(parser, "source-")
    add_server_options(parser)
    return parser


def _places(text: str) -> list[tuple[str, int]]:
    return [server(text)] if text.startswith(("/", ".", "~")) else [_place(word) for word in text.split(",")]


def _place(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    is_local = not host and port.isdigit()
    return server(f"127.0.0.1:{port}" if is_local else text)
