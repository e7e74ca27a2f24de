"""Imported by the fork server of `forked_process`: does once what every start of makoredis would repeat."""

import gc

import makoredis.admin.archive.archiver
import makoredis.admin.archive.restore
import makoredis.admin.damage.salvage
import makoredis.admin.feed.printing
import makoredis.admin.from_redis.follow
import makoredis.admin.from_redis.rdb_tool
import makoredis.admin.makoctl
import makoredis.admin.standby.switchover
import makoredis.command_line
import makoredis.commands.search.windows  # noqa: F401
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.server.lookup.routes import Routes

Routes()  # imports all commands
Interpreter()  # compiles the Lua library
gc.collect()
gc.freeze()  # or each process would copy every page in its first collection
