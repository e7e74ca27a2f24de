"""The checks of the `sentinel-` parameters, at a start and at CONFIG SET."""

from makoredis.server.config.parameters import BadValue, ParameterTable

SENTINEL_CHECKS = ("sentinel-master-name", "sentinel-port", "sentinel-tls-port")
SENTINEL_PARAMETERS = (*SENTINEL_CHECKS, "sentinel-user", "sentinel-pass")


def check_sentinel_parameter(table: ParameterTable, name: str, value: str) -> None:
    """Raises: BadValue."""
    if name == "sentinel-master-name" and any(not "!" <= letter <= "~" or letter == "," for letter in value):
        raise BadValue("a master's name has only printable ASCII characters, and no space or comma")
    has_tls = table.integer("tls-port") > 0
    if name == "sentinel-tls-port" and int(value) and not has_tls:
        raise BadValue("it names the nodes' TLS ports, so set tls-port too")
    if name == "sentinel-port" and int(value) and has_tls and not table.integer("port"):
        raise BadValue("it takes no TLS, and port is 0; use sentinel-tls-port instead")
