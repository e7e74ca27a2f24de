import pytest

from tests.cluster.deployment.namespace import Namespace
from tests.kubernetes import control_plane


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as plane:
        yield plane


@pytest.fixture
def space(plane, tmp_path, request):
    space = Namespace(plane, tmp_path, getattr(request.module, "RELEASE", "makoredis"))
    yield space
    space.close()
