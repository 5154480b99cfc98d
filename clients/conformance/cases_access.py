"""Case 15: certificates, tokens, and addresses that cannot work."""

import ssl
import subprocess
import time
from pathlib import Path

from fixture import LONG, SHORT, Fixture, Port, case
from processes import Worker, expect, until

SECRET = "right-7c1f0b6e52d94a38a1c5"
WRONG = "wrong-90e4d2a7b3c8416f95d0"


def issue(home: Path, name: str, *extensions: str, by: str | None = None) -> None:
    args = ["openssl", "req", "-x509", "-config", "/dev/null", "-days", "2", "-nodes"]
    args += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-subj", f"/CN={name}"]
    args += ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
    args += ["-CA", f"{by}.crt", "-CAkey", f"{by}.key"] if by else []
    for extension in ("subjectKeyIdentifier=hash", *extensions):
        args += ["-addext", extension]
    subprocess.run(args, cwd=home, check=True, capture_output=True)


def token_file_bytes(secret: str, encoding: str) -> bytes:
    return f"# for the port\r\n\r\n  {secret} \r\n".encode(encoding)


def secured_node(fixture: Fixture) -> Port:
    """A node with TLS that accepts the token and the certificates of its CA."""
    home = fixture.home
    for name in "ca", "other-ca":
        issue(home, name, "basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign")
    leaf = ("basicConstraints=CA:FALSE", "authorityKeyIdentifier=keyid")
    issue(home, "tls", *leaf, "extendedKeyUsage=serverAuth", "subjectAltName=IP:127.0.0.1", by="ca")
    issue(home, "client", *leaf, "extendedKeyUsage=clientAuth", by="ca")
    token = home / "token"
    token.write_text(SECRET)
    token.chmod(0o600)
    (home / "wrong").write_bytes(token_file_bytes(WRONG, "utf-16"))
    (node,) = fixture.unstarted_nodes(1, "--http-certs", str(home), "--http-token-file", str(token))
    node.tls = ssl.create_default_context(cafile=home / "ca.crt")
    node.headers["Authorization"] = f"Bearer {SECRET}"
    return node.start().ready()


def start(fixture: Fixture, name: str, at: Port | str, **files: str) -> Worker:
    env = {f"TENURE_HTTP_{key.upper()}": str(fixture.home / file) for key, file in files.items()}
    # A proxy of the environment is not for loopback. Nothing listens at this one.
    nowhere = f"http://127.0.0.1:{fixture.reserve()}"
    for variable in "http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY":
        env[variable] = nowhere
    env["no_proxy"] = env["NO_PROXY"] = ""
    return fixture.worker(name, at, "--steps", 1, ttl=LONG, env=env)


def expect_success(worker: Worker) -> None:
    worker.wait_for("work")
    worker.wait_for_exit()


def expect_failure(worker: Worker, naming: str) -> None:
    worker.wait_exit(1)
    worker.assert_never_leads("it must not get in")
    message = worker.errors()
    expect(naming in message.lower(), f"the message of {worker.name} does not name `{naming}`")
    expect(WRONG not in message and SECRET not in message, f"{worker.name} has printed a secret")


@case(15, "own CA, token file, client certificate")
def accepts_credentials(fixture: Fixture) -> None:
    node = secured_node(fixture)
    for encoding in "utf-8-sig", "utf-16":
        (fixture.home / encoding).write_bytes(token_file_bytes(SECRET, encoding))
        expect_success(start(fixture, encoding, node, ca="ca.crt", token_file=encoding))
    # Loopback needs neither, so only a wrong token shows that the certificate is used.
    certificate = {"cert": "client.crt", "key": "client.key"}
    expect_success(
        start(fixture, "certified", node, ca="ca.crt", token_file="wrong", **certificate)
    )


@case(15, "wrong token, wrong CA, wrong address")
def rejects_credentials(fixture: Fixture) -> None:
    node = secured_node(fixture)
    place = f"127.0.0.1:{node.number}"
    expect_failure(start(fixture, "wrong-token", node, ca="ca.crt", token_file="wrong"), "token")
    expect_failure(
        start(fixture, "wrong-ca", node, ca="other-ca.crt", token_file="token"), "certificate"
    )
    expect_failure(
        start(fixture, "password", f"https://tenure:{WRONG}@{place}", ca="ca.crt"), "password"
    )
    other_name = f"https://localhost:{node.number}"
    expect_failure(start(fixture, "wrong-name", other_name, ca="ca.crt"), "certificate")
    expect_failure(start(fixture, "scheme", f"tenure://{place}"), "tenure://")


@case(15, "one bad port, and a rotation of the CA and the token")
def rotates_credentials(fixture: Fixture) -> None:
    node, home = secured_node(fixture), fixture.home
    (home / "trusted").write_text((home / "ca.crt").read_text())
    (home / "own-token").write_text(SECRET)
    # The certificate does not list the first name.
    ports = f"https://localhost:{node.number},{node.url}"
    env = {"TENURE_HTTP_CA": f"{home}/trusted", "TENURE_HTTP_TOKEN_FILE": f"{home}/own-token"}
    worker = fixture.worker("a", ports, ttl=SHORT, env=env)
    worker.wait_for("work")

    # The port changes first, so for a while it rejects this worker.
    leaf = ("basicConstraints=CA:FALSE", "authorityKeyIdentifier=keyid")
    issue(home, "tls", *leaf, "subjectAltName=IP:127.0.0.1", by="other-ca")
    node.tls = ssl.create_default_context(cafile=home / "other-ca.crt")
    (home / "token").write_text(f"{WRONG}\nspare-{SECRET}\n")
    expect(node.request("GET", "/v1")[0] == 401, "the port still accepts the old token")
    worker.wait_for("over")
    until("the bad port is logged", lambda: "certificate" in worker.errors())
    (home / "trusted").write_text((home / "other-ca.crt").read_text())
    (home / "own-token").write_text((home / "token").read_text())
    worker.wait_for("work", after=time.time())
