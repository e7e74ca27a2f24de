"""The server's side of Lua scripts and functions.

`scripting` gives a script its time, permissions and other commands.
`libraries` lets cluster clients load a function library through every node.
"""
