from tests.sim.cluster.conftest import real_system_afterwards  # noqa: F401
