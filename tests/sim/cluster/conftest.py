from collections.abc import Iterator

import pytest

from tests.sim.cluster.system import System


@pytest.fixture(autouse=True)
def real_system_afterwards() -> Iterator[None]:
    yield
    System.shut_down()
