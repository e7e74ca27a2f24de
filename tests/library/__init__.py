"""The Python library, in this process and over the network."""
