"""Whom the console refuses."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from playwright.sync_api import expect

PAGES = ("/", "/topics", "/messages?topic=t", "/tail?topic=t", "/value?topic=t", "/nothing")


def test_nothing_is_shown_or_changed_without_the_token(served, blank, name):
    served.topic(name)
    for path in (*PAGES, "/?token=", "/?token=wrong"):
        response = blank.request.get(served.origin + path)
        assert response.status == 401 and name not in response.text(), path
    form = {"topic": name, "value": "x"}
    assert blank.request.post(f"{served.origin}/publish", form=form, headers={"Origin": served.origin}).status == 401
    assert served.stored(name) == 0
    response = blank.goto(served.url)
    assert blank.url == f"{served.origin}/", "the token has left the address bar"
    assert response.headers["content-security-policy"].startswith("default-src 'none'; script-src 'self';")
    assert blank.evaluate("document.cookie") == ""


def test_a_token_from_a_file_is_not_printed_and_is_entered_in_a_form(served, blank, tmp_path):
    token = "c2Vj+cmV0/c2VjcmV0=="
    (tmp_path / "token").write_text(token + "\n")
    url = served.console(f"--console-token-file={tmp_path / 'token'}", "--allowed-host=other.test")
    assert "token" not in url
    blank.goto(url.replace("127.0.0.1", "other.test"))
    for entered, heading in [("wrong", "Weir"), (token, "Overview")]:
        blank.get_by_label("Token").fill(entered)
        with blank.expect_navigation():
            blank.keyboard.press("Enter")
        expect(blank.locator("h1")).to_have_text(heading)


def test_a_foreign_host_is_refused_even_with_the_token(served, blank):
    assert blank.goto(served.url.replace("127.0.0.1", "other.test")).status == 403
    expect(blank.locator("body")).to_contain_text("this Host is not allowed")
    assert blank.context.cookies() == []


def test_a_form_of_a_foreign_origin_is_refused_although_the_browser_has_signed_in(served, page, name):
    served.topic(name)
    form = f'<form method=post action="{served.origin}/publish"><button name=topic value={name}>Win</button></form>'

    class Site(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(form.encode())

    # Another port of the same host is the same site, to which the browser sends the cookie.
    with ThreadingHTTPServer(("127.0.0.1", 0), Site) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        page.goto(f"http://127.0.0.1:{site.server_port}/")
        with page.expect_response("**/publish") as response:
            page.get_by_role("button").click()
        site.shutdown()
    assert response.value.status == 403
    expect(page.locator("body")).to_contain_text("this Origin is not allowed")
    assert served.stored(name) == 0


def test_a_read_only_console_previews_and_refuses_changes(served, blank, name):
    served.topic(name)
    served.topic(f"dead-{name}")
    served.subscription(name, name, deliveries_max=5, dead_letter_topic=f"default/dead-{name}")
    served.publish(name, "a", "b")
    served.consume(name, 1, reject="no")
    url = served.console()
    origin = url.partition("/?")[0]
    blank.goto(url)
    form = {"topic": name, "subscription": name, "value": "x", "to": "latest", "max": "1"}
    for path in ("publish", "seek", "redrive"):
        blank.goto(f"{origin}/{path}?topic={name}&subscription={name}&to=latest")
        expect(blank.locator("form[method=post] button").first).to_be_disabled()
        expect(blank.locator("form[method=post] button:enabled")).to_have_count(0)
    for path in ("publish", "seek", "redrive", "skip", "skip-dead-letters", "route"):
        response = blank.request.post(f"{origin}/{path}", form=form, headers={"Origin": origin})
        assert response.status == 403 and "start it with --allow-changes" in response.text(), path
    assert (served.stored(name), served.backlog(name)) == (2, 1)
