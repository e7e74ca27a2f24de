"""Reads a replica's checkpoint.

`loading` reads all of it, `cold_rows` single values, and `page_store` parts of lists and streams.
"""
