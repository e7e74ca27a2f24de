"""The time of a turn (`clock`), the turns that no input causes (`timer`), and what waits on the tick (`polls`)."""
