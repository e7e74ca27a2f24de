"""The primitives of Redis's binary formats. Values of modules' types save themselves with these, so none is imported.

* `reader`, `writer`: lengths, numbers and strings, with `lzf` and `crc64`; `errors` is what a reader raises
* `module`: the primitives of a module's value
* `documents`, `gorilla`: the encodings of JSON and of time series
"""
