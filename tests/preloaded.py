"""Imported by the fork server of `forked_process`: does once what every start of makoredis would repeat."""

import gc

import makoredis.admin.ctl.makoctl
import makoredis.admin.tools.follow
import makoredis.admin.tools.rdb_tool
import makoredis.boot.offline.salvage
import makoredis.command_line
import makoredis.commands.search.windows
import makoredis.copying.archive.archiver
import makoredis.copying.archive.restore
import makoredis.copying.feed.printing
import makoredis.copying.standby.switchover  # noqa: F401
from makoredis.commands.lua.interpreter import Interpreter
from makoredis.server.lookup.routes import Routes

Routes()  # imports all commands
Interpreter()  # compiles the Lua library
gc.collect()
gc.freeze()  # or each process would copy every page in its first collection
