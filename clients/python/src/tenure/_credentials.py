"""Tokens and certificates, read from their files."""

from __future__ import annotations

import functools
import os
import re
import ssl
from dataclasses import dataclass, field

from ._errors import Error, Unavailable


@dataclass(frozen=True)
class Credentials:
    """Files are read at each use, so that they can be rotated.

    An unusable file raises `Unavailable`, which is retried: a rotation may be in progress.
    """

    token: str | None = field(repr=False)
    token_file: str | None
    ca: str | None
    cert: str | None
    key: str | None

    def access_token(self) -> str | None:
        if self.token is not None:
            return _validate_token(self.token.strip(), "the argument `token`")
        if self.token_file is None:
            return None
        try:
            with open(self.token_file, "rb") as file:
                data = file.read(1 << 16)
        except OSError as error:
            # Omit the path: people put the token itself there by mistake.
            raise Unavailable(
                f"the token file cannot be read: {error.strerror}; "
                "check TENURE_HTTP_TOKEN_FILE or the argument `token_file`"
            ) from None
        lines = (line.strip() for line in _decode(data).splitlines())
        first = next((line for line in lines if line and not line.startswith("#")), "")
        return _validate_token(first, self.token_file)

    def context(self) -> ssl.SSLContext:
        if self.key and not self.cert:
            raise Error("a key is set without a certificate; set TENURE_HTTP_CERT too")
        files = {"TENURE_HTTP_CA": self.ca, "TENURE_HTTP_CERT": self.cert}
        files["TENURE_HTTP_KEY"] = self.key
        mtimes = []
        for variable, file in files.items():
            try:
                mtimes.append(os.stat(file).st_mtime_ns if file else 0)
            except OSError as error:
                what = f"the file for {variable} cannot be read: {error.strerror}"
                raise Unavailable(f"{what}; give the path of a PEM file") from None
        try:
            return _context(self.ca, self.cert, self.key, tuple(mtimes))
        except (OSError, ValueError) as error:
            named = ", ".join(file for file in files.values() if file)
            raise Unavailable(
                f"the certificates cannot be used ({named}): {error}; give PEM files, and the "
                "certificate's own key without a password"
            ) from None


@functools.lru_cache(maxsize=16)
def _context(ca: str | None, cert: str | None, key: str | None, _mtimes: object) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=ca)
    if ca:
        # Strict verification refuses a CA from plain `openssl req -x509`, which has no key usage.
        # The user has chosen this one, and curl and the other libraries accept it.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if cert:
        context.load_cert_chain(cert, key, password="")  # Otherwise OpenSSL prompts for one.
    return context


def _decode(data: bytes) -> str:
    if data[:2] in (b"\xff\xfe", b"\xfe\xff"):
        return data.decode("utf-16", "replace")
    if b"\0" in data[:2]:
        return data.decode("utf-16-le" if data[0] else "utf-16-be", "replace")
    return data.decode("utf-8-sig", "replace")


def _validate_token(text: str, source: str) -> str:
    if not re.fullmatch(r"[ -~]+", text):
        raise Unavailable(
            f"{source} contains no token: a token is one line of printable ASCII; "
            "copy it from the port's --http-token-file"
        )
    return text
