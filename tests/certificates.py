"""Certificates for tests, made by the openssl program where the tests run: no key lies in the repository."""

import subprocess
from pathlib import Path

_NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
_USAGE = ("-addext", "keyUsage=critical,keyCertSign")


class Authority:
    """Somebody who says who others are."""

    def __init__(self, folder: Path, days: int = 30) -> None:
        folder.mkdir(parents=True)
        self.folder = folder
        self.certificate = folder / "ca.crt"
        self._key = folder / "ca.key"
        files = ("-keyout", self._key, "-out", self.certificate)
        _openssl("req", "-x509", *_NEW_KEY, *files, "-subj", "/CN=test", "-days", days, *_USAGE)

    def issue(self, name: str, address: str = "", days: int = 30) -> tuple[str, str]:
        """Paths of a new certificate and its key; with an address, that is its subject's alternative name."""
        request, certificate, key = (self.folder / f"{name}.{kind}" for kind in ("csr", "crt", "key"))
        _openssl("req", *_NEW_KEY, "-keyout", key, "-out", request, "-subj", f"/CN={name}")
        by = ("-CA", self.certificate, "-CAkey", self._key, "-CAcreateserial")
        extensions = self.folder / f"{name}.ext"
        extensions.write_text(f"subjectAltName=IP:{address}\n")
        named = ("-extfile", extensions) if address else ()
        _openssl("x509", "-req", "-in", request, *by, *named, "-days", days, "-out", certificate)
        return str(certificate), str(key)

    def parameters(self, name: str = "server") -> dict[str, str]:
        """What a server is told that has a certificate of this authority, and trusts those who have one."""
        certificate, key = self.issue(name)
        return {"tls-cert-file": certificate, "tls-key-file": key, "tls-ca-cert-file": str(self.certificate)}

    def client_options(self, name: str | None = "client") -> dict[str, object]:
        """For a redis-py client; without a certificate of its own if it has no name."""
        options: dict[str, object] = {
            "ssl": True,
            "ssl_ca_certs": str(self.certificate),
            "ssl_check_hostname": False,
        }
        if name is not None:
            options["ssl_certfile"], options["ssl_keyfile"] = self.issue(name)
        return options


def _openssl(*words: object) -> None:
    done = subprocess.run(["openssl", *map(str, words)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
