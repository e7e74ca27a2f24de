"""CONFIG REWRITE: what it writes can be read again."""

from pathlib import Path

from makoredis.base.config import load_config
from makoredis.server.config.config_file import rewrite
from makoredis.server.config.parameters import ParameterTable


def test_what_was_changed_is_in_the_file_and_what_has_a_key_of_its_own_is_not(tmp_path: Path) -> None:
    file = tmp_path / "makoredis.yml"
    before = "nodes:\n  n1: {port: 7000}  # ours\n"
    file.write_text(before + "parameters:\n  timeout: 5\n")
    table = ParameterTable()
    for name, value in {"port": "7001", "bind": "0.0.0.0", "dir": "data", "maxclients": "50"}.items():
        table.set_at_start(name, value)
    for _ in range(2):
        rewrite(str(file), table)
        config = load_config(file)
        assert config.parameters == {"maxclients": "50"} and config.nodes[0].port == 7000
        assert file.read_text().startswith(before)


def test_what_counts_at_start_only_stays(tmp_path: Path) -> None:
    """Without `aclfile`, for instance, nobody would need a password after the next start."""
    file = tmp_path / "makoredis.yml"
    at_start = {"aclfile": "users.acl", "databases": "4", "tls-cluster": "no", "enable-debug-command": "yes"}
    file.write_text("parameters:\n  timeout: 5\n" + "".join(f"  {name}: {value}\n" for name, value in at_start.items()))
    table = ParameterTable()
    for name, value in {**at_start, "http-port": "9380", "timeout": "6", "dbfilename": "a.rdb"}.items():
        table.set_at_start(name, value)
    for _ in range(2):
        rewrite(str(file), table)
        assert load_config(file).parameters == {**at_start, "timeout": "6", "dbfilename": "a.rdb"}


def test_what_the_user_wrote_behind_the_parameters_stays(tmp_path: Path) -> None:
    file = tmp_path / "makoredis.yml"
    file.write_text("parameters:\n  timeout: 5\n\n# seconds\n  maxclients: 50\n\n# Ours:\nnodes:\n  n1: {port: 7000}\n")
    table = ParameterTable()
    table.set_at_start("timeout", "6")
    rewrite(str(file), table)
    assert file.read_text().startswith("\n# Ours:\nnodes:\n  n1: {port: 7000}\n")
    with file.open("a") as more:
        more.write("# Later:\ncluster: ours\n")
    table.set_at_start("timeout", "7")
    rewrite(str(file), table)
    assert "# Later:\ncluster: ours\n" in file.read_text() and load_config(file).parameters == {"timeout": "7"}
