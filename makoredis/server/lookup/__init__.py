"""What is known of a command before it runs.

`routes` finds its handler, `reach` says where it has to run, and `keys` names what it touches.
"""
