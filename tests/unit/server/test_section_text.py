"""A section of INFO shows its present fields, whatever it has shown before."""

from makoredis.server.info.section_text import SectionText


def test_no_line_of_an_earlier_text_stays() -> None:
    text, changing = SectionText("Title"), [1]
    steps = [
        {},
        {"a": 1, "b": "x"},
        {"a": 1, "b": "y"},
        {"b": 1, "a": "y"},
        {"b": True, "a": "y"},
        {"b": 1.0, "a": None},
    ]
    for fields in [*steps, {"b": 1}, {"b": changing}, {"b": changing}, {"b": 1, "c%": 1000}, {}]:
        changing.append(1)
        assert text.of(fields) == "# Title\r\n" + "".join(f"{name}:{value}\r\n" for name, value in fields.items())
