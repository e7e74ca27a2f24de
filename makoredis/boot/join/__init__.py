"""Makes a new or emptied node a member of its cluster.

* `joining`: a new node gets its id from a member
* `lookout`: members look for missing ones
* `repair`: a node gives up its data, and returns empty
"""
