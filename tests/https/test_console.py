"""The console behind a proxy that terminates TLS and passes on `Host`, as docs/operations/console.md requires."""

import html
import json
import re
import secrets
import subprocess
from urllib.parse import urlsplit

import pytest
from weir_harness import PATIENCE, WEIR, cli, running, unique, weir
from weir_harness.program import END

TOKEN = secrets.token_hex(16)
ORIGIN = "https://weir.test"


class Browser:
    """curl with cookies. It connects to the proxy, whatever the URL says."""

    def __init__(self, port, ca, folder):
        self.command = ["curl", "--disable", "--silent", "--show-error", "--no-buffer", "--cacert", ca]
        self.command += ["--connect-to", f"::127.0.0.1:{port}", "--max-time", str(PATIENCE)]
        self.command += ["--cookie", folder / "cookies", "--cookie-jar", folder / "cookies"]

    def open(self, path, *flags, origin=ORIGIN):
        """Follows redirects. Returns the last status, and all headers with the last body."""
        command = [*self.command, "--location", "--include", "--write-out", "%{http_code}", *flags, origin + path]
        response = subprocess.check_output(command, text=True)
        return int(response[-3:]), response

    def submit(self, path, form, origin=ORIGIN):
        return self.open(path, "--data", form, "--header", f"Origin: {origin}")


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with weir(tmp_path_factory.mktemp("weir")) as [broker]:
        yield broker


@pytest.fixture
def topic(broker):
    name = unique()
    cli(broker, f"topic create {name} --partitions 1")
    return name


@pytest.fixture
def console(broker, topic, tmp_path):
    (tmp_path / "token").write_text(TOKEN)
    flags = ["--output=json", "--allow-changes", "--allowed-host=weir.test", "--console-token-file=token"]
    with running([WEIR, "--server", broker["client"], "console", *flags], tmp_path / "console.log") as program:
        yield urlsplit(json.loads(program.read())["console"]).port


@pytest.fixture
def browser(console, nginx, ca, tmp_path):
    return Browser(nginx(console), ca, tmp_path)


def test_the_token_is_exchanged_for_a_secure_cookie(browser):
    assert browser.open("/topics")[0] == 401
    assert browser.submit("/", "token=wrong")[0] == 401

    status, response = browser.submit("/", f"token={TOKEN}")
    assert status == 200 and "; Secure" in response
    assert browser.open("/topics")[0] == 200


def test_a_link_with_the_token_sets_a_secure_cookie_if_the_proxy_names_the_protocol(browser, console, nginx):
    nginx(console, directives="proxy_set_header X-Forwarded-Proto $scheme;")
    status, response = browser.open(f"/?token={TOKEN}")
    assert status == 200 and "; Secure" in response


def test_only_a_form_of_the_public_origin_publishes(browser, broker, topic):
    browser.submit("/", f"token={TOKEN}")
    assert browser.submit("/publish", f"topic={topic}&value=tea", origin="https://other.test")[0] == 403

    status, response = browser.submit("/publish", f"topic={topic}&value=coffee")
    assert status == 200 and "coffee" in response
    assert cli(broker, f"consume {topic} --until-end -o raw") == "coffee\n"


def test_another_host_of_the_proxy_is_refused(browser, console, nginx):
    nginx(console, "other-name")
    status, response = browser.open(f"/?token={TOKEN}", origin="https://other.test")
    assert status == 403 and "--allowed-host" in response


def test_forms_are_refused_if_the_proxy_replaces_the_host(browser, console, nginx):
    nginx(console, host="$proxy_host")
    assert browser.submit("/", f"token={TOKEN}")[0] == 403


@pytest.mark.parametrize("buffering", ["off", "on"])
def test_a_live_tail_shows_a_single_message(browser, broker, topic, console, nginx, tmp_path, buffering):
    nginx(console, directives=f"proxy_buffering {buffering};")
    browser.submit("/", f"token={TOKEN}")
    _, page = browser.open(f"/messages?topic={topic}&live=1")
    [source] = re.findall('data-source="(.*?)"', page)

    with running([*browser.command, ORIGIN + html.unescape(source)], tmp_path / "curl.log") as tail:
        cli(broker, f"publish {topic} coffee")
        lines = iter(lambda: tail.read(2 * PATIENCE), END)  # curl gives up first
        assert any("coffee" in line for line in lines), "the proxy holds the events back"
