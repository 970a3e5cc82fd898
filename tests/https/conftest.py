"""Certificates, and nginx on loopback, which terminates TLS in front of another server."""

import contextlib
import os
import re
import subprocess

import pytest
from weir_harness import free_ports, running, until

# The user's credentials, proxies and certificate authorities must not reach the programs.
for inherited in [name for name in os.environ if re.search("(?i)^(AWS_|SSL_CERT_|WEIR_(?!BIN_DIR|CACHE))|_proxy$", name)]:
    del os.environ[inherited]

NAMES = "IP:127.0.0.1,DNS:localhost,DNS:weir.test"
# The issuer, the names and the lifetime in days.
CERTIFICATES = {
    "valid": ("ca", NAMES, 1),
    "other-issuer": ("other-ca", NAMES, 1),
    "other-name": ("ca", "DNS:other.test", 1),
    "expired": ("ca", NAMES, -1),
}
# What Weir's error must say about each untrusted certificate.
CAUSES = {"other-issuer": "UnknownIssuer", "other-name": "not valid for name", "expired": "[Ee]xpired"}
CONFIG = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {{
    listen 127.0.0.1:{port} ssl http2;
    ssl_certificate {certificate}.crt; ssl_certificate_key {certificate}.key; ssl_protocols {protocols};
    client_max_body_size 0;
    location / {{ proxy_pass http://127.0.0.1:{upstream}; proxy_set_header Host {host}; {directives} }}
  }}
}}
"""


@pytest.fixture(scope="session")
def ca(tmp_path_factory):
    """The trusted CA's file. The other certificates are beside it."""
    folder = tmp_path_factory.mktemp("certificates")

    def openssl(arguments):
        subprocess.run(["openssl", *arguments.split()], cwd=folder, check=True)

    request = "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
    for name in ("ca", "other-ca"):
        openssl(f"{request} -subj /CN={name} -keyout {name}.key -x509 -out {name}.crt")
    for name, (issuer, names, days) in CERTIFICATES.items():
        openssl(f"{request} -subj /CN={name} -keyout {name}.key -addext subjectAltName={names} -out request")
        signer = f"-CA {issuer}.crt -CAkey {issuer}.key"
        openssl(f"x509 -req -in request -copy_extensions copy {signer} -days {days} -out {name}.crt")
    return folder / "ca.crt"


@pytest.fixture(params=CAUSES.items(), ids=list(CAUSES))
def untrusted(request):
    """A certificate's name, and a pattern for the error that it causes."""
    return request.param


@pytest.fixture
def nginx(ca, tmp_path):
    """Starts nginx in front of a port, and returns its own port. Another call replaces nginx at the same port."""
    ports = []

    def start(upstream, certificate="valid", protocols="TLSv1.2 TLSv1.3", host="$http_host", directives=""):
        process.close()
        ports[:] = ports or free_ports(1)
        tls = {"certificate": ca.with_name(certificate), "protocols": protocols}
        config = tmp_path / "nginx.conf"
        config.write_text(CONFIG.format(port=ports[0], upstream=upstream, host=host, directives=directives, **tls))

        log = tmp_path / "nginx.log"
        server = process.enter_context(running(["nginx", "-p", tmp_path, "-c", config, "-e", "stderr"], log))
        until(lambda: (tmp_path / "nginx.pid").exists() or server.process.poll(), "nginx listens")
        assert server.process.poll() is None, log.read_text()
        return ports[0]

    with contextlib.ExitStack() as process:
        yield start
