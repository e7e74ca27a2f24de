"""A cluster's certificate authority.

A new authority is cross-signed by the old one, and hosts present that *bridge* behind their own certificate. So
a peer that trusts either authority accepts both kinds of hosts, and the hosts can get their new files in any order.
The authority of an old Redis is a previous one too, and with its key the old clients trust the hosts unchanged.
"""

import secrets
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from makoredis.base.record import record

AUTHORITY_LIFE = timedelta(days=3650)
HOST_LIFE = timedelta(days=365)
SKEW = timedelta(days=1)
"""A certificate is valid from this long ago, because a host's clock may be behind."""
NAME_LENGTH_MAX = 64
_OWN = "makoredis authority "
_SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@record
class Authority:
    key: ec.EllipticCurvePrivateKey
    certificate: x509.Certificate
    bridge: x509.Certificate | None = None
    previous: tuple[x509.Certificate, ...] = ()
    """Both are set until the previous authority is retired. An old Redis's may have several certificates."""

    def encoded(self) -> bytes:
        """Returns all of it, with the private key, as `decode` reads it."""
        return certificates_pem(self.certificate, self.bridge, *self.previous) + _key_pem(self.key)

    def trusted(self) -> bytes:
        """Returns the content of `ca.crt`."""
        return certificates_pem(self.certificate, *self.previous)

    def trusts_foreign(self) -> bool:
        """Returns whether the previous authority is an old Redis's."""
        return any(_OWN not in each.subject.rfc4514_string() for each in self.previous)

    def successor(self) -> "Authority":
        return _successor((self.certificate,), self.certificate, self.key)

    def issue(self, host: str, *addresses: str) -> bytes:
        """Returns a host's certificate chain and new key. They share a file, so that they are replaced at once."""
        key = ec.generate_private_key(ec.SECP256R1())
        uses = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        names = dict.fromkeys((host, *addresses, "localhost", "127.0.0.1"))
        request = (
            _request(_subject(host), key, datetime.now(UTC) + HOST_LIFE, is_authority=False)
            .add_extension(x509.SubjectAlternativeName([*map(_name, names)]), critical=False)
            .add_extension(uses, critical=False)
        )
        intermediates = [each for each in self.previous if self.bridge and each.issuer != each.subject]
        return certificates_pem(_sign(request, self.certificate, self.key), self.bridge, *intermediates) + _key_pem(key)


def new_authority() -> Authority:
    key, subject = ec.generate_private_key(ec.SECP256R1()), _subject(_OWN + secrets.token_hex(4))
    return Authority(key, _sign(_authority_request(subject, key, datetime.now(UTC) + AUTHORITY_LIFE), subject, key))


def after_foreign(certificates: bytes, key_pem: bytes | None) -> Authority:
    """Returns a new authority that trusts an old Redis's, which vouches for it if it has a key.

    Raises: ValueError, TypeError.
    """
    previous = tuple(x509.load_pem_x509_certificates(certificates))
    if key_pem is None:
        new = new_authority()
        return Authority(new.key, new.certificate, None, previous)
    key = serialization.load_pem_private_key(key_pem, None)
    if not isinstance(key, _SigningKey):
        raise ValueError("the key is neither an RSA nor an ECDSA key")
    issuer = next((each for each in previous if each.public_key() == key.public_key()), None)
    if issuer is None:
        raise ValueError("the key belongs to none of the certificates")
    for limit in (each.value for each in issuer.extensions if isinstance(each.value, x509.BasicConstraints)):
        if not limit.ca or limit.path_length == 0:
            raise ValueError("that certificate may not sign another authority")
    return _successor(previous, issuer, key)


def _successor(previous: tuple[x509.Certificate, ...], issuer: x509.Certificate, key: _SigningKey) -> Authority:
    new = new_authority()
    bridge = _authority_request(new.certificate.subject, new.key, max(issuer.not_valid_after_utc, datetime.now(UTC)))
    return Authority(new.key, new.certificate, _sign(bridge, issuer, key), previous)


def decode(content: bytes) -> Authority:
    """Raises: ValueError, TypeError."""
    key = serialization.load_pem_private_key(content, None)
    own, *others = x509.load_pem_x509_certificates(content)
    bridge = others.pop(0) if others and others[0].subject == own.subject else None
    if (
        not isinstance(key, ec.EllipticCurvePrivateKey)
        or own.public_key() != key.public_key()
        or (bridge and not others)
    ):
        raise ValueError("its key and its certificates do not belong together")
    return Authority(key, own, bridge, tuple(others))


def certificates_pem(*certificates: x509.Certificate | None) -> bytes:
    return b"".join(each.public_bytes(serialization.Encoding.PEM) for each in certificates if each is not None)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    return key.private_bytes(*form)


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name[:NAME_LENGTH_MAX])])


def _name(host: str) -> x509.GeneralName:
    with suppress(ValueError):
        return x509.IPAddress(ip_address(host))
    return x509.DNSName(host)


def _request(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, end: datetime, *, is_authority: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - SKEW)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _authority_request(subject: x509.Name, key: ec.EllipticCurvePrivateKey, end: datetime) -> x509.CertificateBuilder:
    return _request(subject, key, end, is_authority=True)


def _sign(request: x509.CertificateBuilder, issuer: x509.Certificate | x509.Name, key: _SigningKey) -> x509.Certificate:
    """A name stands for a certificate that signs itself. A foreign issuer may derive its key's id in another way."""
    identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
    if isinstance(issuer, x509.Certificate):
        with suppress(x509.ExtensionNotFound):
            own = issuer.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
            identifier = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)
        issuer = issuer.subject
    return request.issuer_name(issuer).add_extension(identifier, critical=False).sign(key, hashes.SHA256())
