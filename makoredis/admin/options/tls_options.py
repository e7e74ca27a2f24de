"""How the tools speak TLS: the options of redis-cli."""

import argparse
import ssl

from makoredis.client.wire import TlsFiles


def add_options(parser: argparse.ArgumentParser, prefix: str = "") -> None:
    """To a command that talks to a server; a prefix tells those for another server from them."""
    parser.add_argument(f"--{prefix}tls", action="store_true", help="connect with TLS")
    parser.add_argument(f"--{prefix}cacert", metavar="FILE", help="CA certificates (default: the system's)")
    parser.add_argument(f"--{prefix}cert", metavar="FILE", help="client certificate")
    parser.add_argument(f"--{prefix}key", metavar="FILE", help="private key of the client certificate")
    parser.add_argument(f"--{prefix}insecure", action="store_true", help="do not verify the server's certificate")


def tls_of(options: argparse.Namespace, prefix: str = "") -> TlsFiles | None:
    """What they say; None for a connection in the clear.

    The system's authorities sign for anybody, so with them the certificate must name the host. An authority given with
    `--cacert` signs only for this deployment, whose nodes may share one certificate: any name is accepted.

    Raises: Refused for files that cannot be used.
    """
    names = [prefix.replace("-", "_") + name for name in ("tls", "insecure", "cacert", "cert", "key")]
    has_tls, is_insecure, cacert, cert, key = (getattr(options, name, None) for name in names)
    if not has_tls:
        return None

    def build() -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=cacert)
        context.check_hostname = not cacert and not is_insecure
        if cacert:
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would refuse an authority without key usage
        if is_insecure:
            context.verify_mode = ssl.CERT_NONE
        if cert is not None:
            context.load_cert_chain(cert, key)
        return context

    return TlsFiles(build, (cacert, cert, key))


def words_of(options: argparse.Namespace, prefix: str, new_prefix: str) -> list[str]:
    """Returns the options that have a prefix, for a command line where they have another."""
    words: list[str] = []
    for name in ("tls", "insecure", "cacert", "cert", "key"):
        if value := getattr(options, prefix.replace("-", "_") + name, None):
            words += [f"--{new_prefix}{name}"] if value is True else [f"--{new_prefix}{name}", value]
    return words if f"--{new_prefix}tls" in words else []
