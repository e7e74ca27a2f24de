"""The names by which FT.CONFIG knows the parameters of search."""

from typing import Final

SEARCH_PARAMETERS: Final = {
    b"MINPREFIX": "search-min-prefix",
    b"MINSTEMLEN": "search-min-stem-len",
    b"MAXSEARCHRESULTS": "search-max-search-results",
    b"MAXAGGREGATERESULTS": "search-max-aggregate-results",
    b"MAXEXPANSIONS": "search-max-prefix-expansions",
    b"MAXPREFIXEXPANSIONS": "search-max-prefix-expansions",
    b"TIMEOUT": "search-timeout",
    b"WORKERS": "search-workers",
    b"ON_TIMEOUT": "search-on-timeout",
    b"MIN_PHONETIC_TERM_LEN": "search-min-phonetic-term-len",
    b"CURSOR_MAX_IDLE": "search-cursor-max-idle",
    b"INDEX_CURSOR_LIMIT": "search-index-cursor-limit",
    b"DEFAULT_DIALECT": "search-default-dialect",
}
