"""The event loop's turns.

`clock` is the time of a turn, and `agenda` the stages that have work in it. `timer` makes the turns that no input
causes, and `polls` wait on the tick.
"""
