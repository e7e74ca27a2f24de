"""makoctl's commands for a standby."""

import argparse
from collections.abc import Callable
from dataclasses import replace

from makoredis.admin.options import arguments, tls_options
from makoredis.base.scalars import secret_variable
from makoredis.client.wire import Address, Outcome

COMMANDS = ("switchover", "promote-standby")
_NODE_LOG_MAX = "1gb"


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    switch = add("switchover", "promote the standby at --host without losing a write, and make its source the standby")
    source, place = "any node of the standby's source", arguments.host_and_port
    switch.add_argument("--from", dest="source", required=True, type=place, metavar="HOST:PORT", help=source)
    switch.add_argument("--users", action="store_true", help="copy the source's users first")
    bound = "how much log each node keeps until the old source follows (default: 1gb)"
    switch.add_argument("--node-log-max", type=arguments.size, default=_NODE_LOG_MAX, metavar="BYTES", help=bound)
    promote = add("promote-standby", "let a standby take writes, and show up to when it has its source's")
    promote.add_argument("--force", action="store_true", help="also if its copy is incomplete, or its source runs")
    user = "ACL user on the source; password: $REDISCLI_AUTH (default: the standby's login, but not a profile's)"
    for parser in (switch, promote):
        parser.add_argument("--source-user", help=user)
        tls_options.add_options(parser, "source-")


def run(address: Address, options: argparse.Namespace) -> Outcome:
    """Raises: Failed, Refused."""
    from makoredis.copying.standby import promotion
    from makoredis.copying.standby.switchover import Options, Switchover

    shared = replace(address, user="default", password="") if options.has_profile else address
    user, password = options.source_user or shared.user, secret_variable("REDISCLI_AUTH", shared.password)
    login = replace(address, user=user, password=password, tls=tls_options.tls_of(options, "source-") or address.tls)
    if options.command == "promote-standby":
        return promotion.run(address, login, options.timeout, is_forced=options.force)
    source = replace(login, host=options.source[0], port=options.source[1])
    wanted = Options(options.users, options.node_log_max, options.timeout, follow_options(options))
    return Switchover(source, address, wanted).run()


def follow_options(options: argparse.Namespace) -> tuple[str, ...]:
    """Returns a switchover's options as `follow` needs them afterwards, when the two sides have changed places."""
    words: list[str] = []
    shared_user = None if options.has_profile else options.user
    for flag, user in (("--user", options.source_user or shared_user), ("--source-user", options.user)):
        if user not in (None, "", "default"):
            words += [flag, user]
    words += tls_options.words_of(options, "source-", "") or tls_options.words_of(options, "", "")
    words += tls_options.words_of(options, "", "source-")
    if options.users:
        words.append("--users")
    if options.node_log_max != arguments.size(_NODE_LOG_MAX):
        words += ["--node-log-max", str(options.node_log_max)]
    return tuple(words)
