"""The tests of the interpreter run with and without the accelerator."""

import pytest

from tests.accelerator import built_accelerator


@pytest.fixture(scope="module", params=["plain", "accelerated"])
def accelerator(request):
    return built_accelerator() if request.param == "accelerated" else None
