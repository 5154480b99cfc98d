"""Case 15: certificates, tokens, and addresses that cannot work."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

from processes import Worker, expect
from stage import LONG, Port, Stage, case

SECRET = "right-7c1f0b6e52d94a38a1c5"
WRONG = "wrong-90e4d2a7b3c8416f95d0"


def issue(home: Path, name: str, *extensions: str, by: str | None = None) -> None:
    words = ["openssl", "req", "-x509", "-config", "/dev/null", "-days", "2", "-nodes"]
    words += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-subj", f"/CN={name}"]
    words += ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
    words += ["-CA", f"{by}.crt", "-CAkey", f"{by}.key"] if by else []
    for extension in ("subjectKeyIdentifier=hash", *extensions):
        words += ["-addext", extension]
    subprocess.run(words, cwd=home, check=True, capture_output=True)


def saved(secret: str, encoding: str) -> bytes:
    return f"# for the port\r\n\r\n  {secret} \r\n".encode(encoding)


def guarded(stage: Stage) -> Port:
    """A node with TLS that lets in the token and the certificates of its CA."""
    home = stage.home
    for name in "ca", "other-ca":
        issue(home, name, "basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign")
    leaf = ("basicConstraints=CA:FALSE", "authorityKeyIdentifier=keyid")
    issue(home, "tls", *leaf, "extendedKeyUsage=serverAuth", "subjectAltName=IP:127.0.0.1", by="ca")
    issue(home, "client", *leaf, "extendedKeyUsage=clientAuth", by="ca")
    token = home / "token"
    token.write_text(SECRET)
    token.chmod(0o600)
    (home / "wrong").write_bytes(saved(WRONG, "utf-16"))
    (node,) = stage.planned(1, "--http-certs", str(home), "--http-token-file", str(token))
    node.tls = ssl.create_default_context(cafile=home / "ca.crt")
    node.headers["Authorization"] = f"Bearer {SECRET}"
    return node.start().ready()


def start(stage: Stage, name: str, at: Port | str, **files: str) -> Worker:
    env = {f"TENURE_HTTP_{key.upper()}": str(stage.home / file) for key, file in files.items()}
    # A proxy of the environment is not for loopback. Nothing listens at this one.
    nowhere = f"http://127.0.0.1:{stage.reserve()}"
    for variable in "http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY":
        env[variable] = nowhere
    env["no_proxy"] = env["NO_PROXY"] = ""
    return stage.worker(name, at, "--steps", 1, ttl=LONG, env=env)


def works(worker: Worker) -> None:
    worker.says("work")
    worker.leaves()


def gives_up(worker: Worker, naming: str) -> None:
    worker.ends(1)
    worker.never("elected", "it must not get in")
    said = worker.errors()
    expect(naming in said.lower(), f"the message of {worker.name} does not name `{naming}`")
    expect(WRONG not in said and SECRET not in said, f"{worker.name} has printed a secret")


@case(15, "own CA, token file, client certificate")
def lets_in(stage: Stage) -> None:
    node = guarded(stage)
    for encoding in "utf-8-sig", "utf-16":
        (stage.home / encoding).write_bytes(saved(SECRET, encoding))
        works(start(stage, encoding, node, ca="ca.crt", token_file=encoding))
    # Loopback needs neither, so the certificate shows itself by outweighing a wrong token.
    certificate = {"cert": "client.crt", "key": "client.key"}
    works(start(stage, "certified", node, ca="ca.crt", token_file="wrong", **certificate))


@case(15, "wrong token, wrong CA, wrong address")
def keeps_out(stage: Stage) -> None:
    node = guarded(stage)
    place = f"127.0.0.1:{node.number}"
    gives_up(start(stage, "wrong-token", node, ca="ca.crt", token_file="wrong"), "token")
    gives_up(start(stage, "wrong-ca", node, ca="other-ca.crt", token_file="token"), "certificate")
    gives_up(start(stage, "password", f"https://tenure:{WRONG}@{place}", ca="ca.crt"), "password")
    gives_up(start(stage, "scheme", f"tenure://{place}"), "tenure://")
