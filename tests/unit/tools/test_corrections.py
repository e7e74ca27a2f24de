"""The build notices when a pattern with which it corrects mypyc's C no longer matches."""

import pytest

from setup import UnknownOutput, corrected

SOURCES = "@mypyc_attr(acyclic=True)\nclass A:\n    def __init__(self) -> None: ...\n"
CODE = """
A_dealloc(AObject *self)
{
    CPy_TRASHCAN_BEGIN(self, A_dealloc)
    free(self);
    CPy_TRASHCAN_END(self)
}
A_trait_vtable_setup(void)
A_set_size(AObject *self, PyObject *value, void *closure)
int CPyExec_m(PyObject *module)
PyObject *CPyInit_m(void)
char CPyDef_m___top_level__(void) {
"""


def test_every_pattern_is_applied():
    code = corrected(CODE, SOURCES)
    assert "{\n    free(self);\n}" in code and code.count("O0") == 5


@pytest.mark.parametrize("word", ["BEGIN", "END", "vtable", "closure", "Exec", "Init", "top_level"])
def test_another_form_is_refused(word):
    with pytest.raises(UnknownOutput):
        corrected(CODE.replace(word, "other"), SOURCES)
