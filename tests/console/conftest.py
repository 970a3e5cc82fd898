"""One broker and one browser for all tests. Each test has its own topics and its own cookies."""

import shutil
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import expect, sync_playwright
from served import Served

PATIENCE_MS = 60_000
# The browser reaches only loopback. `other.test` stands for a name that an attacker has pointed there.
CONFINED = ["--no-proxy-server", "--host-resolver-rules=MAP other.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
# What Chromium logs for a refusal, and for a page without TLS at another host than loopback.
EXPECTED = ("Failed to load resource", "The Cross-Origin-Opener-Policy header has been ignored")


@pytest.fixture(scope="session")
def served(tmp_path_factory):
    served = Served(tmp_path_factory.mktemp("data"))
    yield served
    served.stop()


@pytest.fixture(scope="session")
def browser():
    chromium = shutil.which("chromium")
    assert chromium, "NOT TESTED: install chromium"
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=chromium, args=CONFINED)


@pytest.fixture
def blank(browser):
    """A page that has not signed in. A script error, a dialog or a violation of the policy fails the test."""
    context = browser.new_context(viewport={"width": 1280, "height": 800})
    context.set_default_timeout(PATIENCE_MS)
    page = context.new_page()
    faults = []

    def logged(message):
        if message.type == "error" and not message.text.startswith(EXPECTED):
            faults.append(message.text)

    def requested(request):
        if urlsplit(request.url).hostname not in ("127.0.0.1", "other.test"):
            faults.append(request.url)

    page.on("console", logged)
    page.on("request", requested)
    page.on("pageerror", lambda error: faults.append(error))
    page.on("dialog", lambda dialog: (faults.append(dialog.message), dialog.dismiss()))
    yield page
    context.close()
    assert faults == []


@pytest.fixture
def page(blank, served):
    blank.goto(served.url)
    return blank


class Mouse:
    def __init__(self, page):
        self.page = page

    def press(self, element):
        element.click()

    def enter(self, field, text):
        field.fill(text)

    def choose(self, select, label):
        select.select_option(label=label)

    def open(self, element):
        with self.page.expect_navigation():
            self.press(element)

    def follow(self, name):
        self.open(self.page.get_by_role("link", name=name, exact=True).last)

    def submit(self, name):
        self.open(self.page.get_by_role("button", name=name, exact=True))

    def field(self, name):
        return self.page.locator(f"[name={name}]:visible")

    def find(self, section, name):
        self.open(self.page.get_by_label("Sections").get_by_role("link", name=section))
        self.enter(self.field("q"), name)
        expect(self.page.locator("tbody tr")).to_have_count(1)
        self.open(self.page.locator("tbody td:first-child").get_by_role("link", name=f"default/{name}"))


class Keyboard(Mouse):
    """Reaches each element with the tabulator."""

    def reach(self, element):
        expect(element).to_be_visible()
        for _ in range(100):
            if element.evaluate("element => element === document.activeElement"):
                expect(element).to_have_css("outline-style", "solid")
                return
            self.page.keyboard.press("Tab")
        pytest.fail(f"the tabulator does not reach {element}")

    def press(self, element):
        self.reach(element)
        self.page.keyboard.press("Enter")

    def enter(self, field, text):
        self.reach(field)
        self.page.keyboard.press("Control+a")
        self.page.keyboard.type(text)

    def choose(self, select, label):
        self.reach(select)
        self.page.keyboard.press("Home")
        for _ in range(select.locator("option").all_inner_texts().index(label)):
            self.page.keyboard.press("ArrowDown")


@pytest.fixture(params=[Mouse, Keyboard], ids=["mouse", "keyboard"])
def user(request, page):
    return request.param(page)


@pytest.fixture
def name(request):
    """A name that no other test uses."""
    return request.node.name.replace("_", "-").replace("[", "-").rstrip("]")[5:]
