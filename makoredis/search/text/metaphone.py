"""The primary code of Double Metaphone (Lawrence Philips, "The Double Metaphone Search Algorithm", 2000).

At each place in a word, the first of that letter's rules that matches adds its code and consumes its match. A letter
without a matching rule is silent. The C library has no wheel for Python 3.14; a test compares this table with it.

Left out: the secondary code, which Redis's queries do not use.
"""

import re
from typing import Final

_GERMANIC: Final = "V[AO]N |SCH"
_NOT_SLAVIC: Final = "(?!.*([WK]|CZ))"
_VOWEL: Final = "[AEIOUY]"

_TABLE: Final[dict[str, list[tuple[str, ...]]]] = {
    # By first letter: a pattern, its code, and perhaps a pattern that the word's beginning has to match.
    **{vowel: [("^.", "A")] for vowel in "AEIOUY"},
    "B": [("BB?", "P")],
    "C": [
        ("(?<=[^AEIOUY]A)CH(?![IE])|(?<=[BM]A)CH(?=ER)", "K"),
        ("^CA(?=ESAR)", "S"),
        ("CH(?=IA)|(?<=.)CH(?=AE)|^CH(?=ARAC|ARIS|OR(?!E)|YM|EM)", "K"),
        ("CH", "K", f"{_GERMANIC}|MC"),
        ("(?<=OR)CH(?=ES|ID)|(?<=AR)CH(?=IT)|CH(?=[TS])|(^|(?<=[AOUE]))CH(?=[LRNMBHFVW ]|\\Z)", "K"),
        ("CH", "X"),
        ("(?<!WI)CZ", "S"),
        ("CCI(?=A)", "X"),
        ("(?<=^A)CC([IE]|H(?!U))|(?<=U)CCE(?=[ES])", "KS"),
        ("(?<!^M)CC([IE]|H(?!U))", "X"),
        ("(?<!^M)CC|C[KGQ]", "K"),
        ("C[IEY]", "S"),
        ("C( [CQG]|C(?![EI]))?", "K"),
    ],
    "D": [("DG[IEY]", "J"), ("DG", "TK"), ("D[TD]?", "T")],
    "F": [("FF?", "F")],
    "G": [
        ("^G(?=N)", ""),
        ("^GH(?=I)", "J"),
        (f"(?<!{_VOWEL})GH", "K"),
        ("((?<=[BHD].)|(?<=[BHD]..)|(?<=[BH]...))GH", ""),
        ("(?<=[CGLRT].U)GH", "F"),
        ("(?<=I)GH", ""),
        ("GH", "K"),
        (f"(?<!^{_VOWEL})GN(?!EY)", "N", _NOT_SLAVIC),
        ("GN", "KN"),
        ("GL(?=I)", "KL", _NOT_SLAVIC),
        ("^G(?=Y|E[SPBLYIR]|I[BLNE]).", "K"),
        ("(?<![EI])(GE(?=R)|(?<![RO])GY)", "K", "(?![DRM]ANGER)"),
        ("G[EIY]", "K", _GERMANIC),
        ("(?<=[AO])GG(?=I)", "J", f"(?!{_GERMANIC})"),
        ("GE(?=T)", "K"),
        ("G[EIY]", "J"),
        ("GG?", "K"),
    ],
    "H": [(f"(^|(?<={_VOWEL}))H{_VOWEL}", "H")],
    "J": [
        ("J", "H", "SAN "),
        ("^J(?=OSE( |\\Z))", "H"),
        ("J(?=OSE)|J\\Z|^JJ?|(?<![SKL])J(?![LTKSNMBZ])J?", "J"),
        ("JJ", ""),
    ],
    "K": [("^K(?=N)", ""), ("KK?", "K")],
    "L": [("LL?", "L")],
    "M": [("(?<=U)MB(?=\\Z|ER)|MM?", "M")],
    "N": [("NN?", "N")],
    "P": [("^P(?=[NS])", ""), ("PH", "F"), ("P[PB]?", "P")],
    "Q": [("QQ?", "K")],
    "R": [("(?<=IE)(?<!M[EA]IE)R\\Z", "", _NOT_SLAVIC), ("RR?", "R")],
    "S": [
        ("(?<=[IY])S(?=L)|(?<=[AO]I)S\\Z", ""),
        ("^S(?=UGAR)|SH(?!EIM|OEK|OLM|OLZ)|SCH(?!OO|UY|E[DM])", "X"),
        ("SH|SI[OA]|SC[IEY]", "S"),
        ("SC.?", "SK"),
        ("S[SZ]?", "S"),
    ],
    "T": [
        ("TIO(?=N)|TIA|TCH", "X"),
        ("T(H|T(?=H))", "T", _GERMANIC),
        ("TH(?=[OA]M)", "T"),
        ("T(H|T(?=H))", "0"),
        ("T[TD]?", "T"),
    ],
    "V": [("VV?", "F")],
    "W": [
        ("^W(?=R)", ""),
        ("WR", "R"),
        ("^WI[CT]Z", "ATS"),
        (f"^W(?={_VOWEL}|H)", "A"),
        ("WI[CT]Z", "TS", "(?!SCH)"),
    ],
    "X": [("^X", "S"), ("(?<=[AO]U)X\\Z", ""), ("X[CX]?", "KS")],
    "Z": [("ZH", "J"), ("ZZ?", "S")],
}
_RULES: Final = {
    letter: [(re.compile(pattern, re.S), code, re.compile("".join(word), re.S)) for pattern, code, *word in rules]
    for letter, rules in _TABLE.items()
}


def primary_code(word: str, letters_max: int) -> str:
    """The first letters of a word's code. As in Redis, each byte of another alphabet is a silent consonant."""
    text = word.encode(errors="surrogateescape").upper().decode("latin-1")
    code, at = "", 0
    while at < len(text) and len(code) < letters_max:
        for pattern, sound, beginning in _RULES.get(text[at], ()):
            if (found := pattern.match(text, at)) and beginning.match(text):
                code, at = code + sound, found.end()
                break
        else:
            at += 1
    return code[:letters_max]
