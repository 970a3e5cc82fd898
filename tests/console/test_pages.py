"""What the pages show."""

import re
import time
from urllib.parse import urlencode

import pytest
from playwright.sync_api import Page, expect
from served import Served
from test_tasks import figure
from weir import v1

MARKUP = "\"'><img src=x onerror=alert(1)><b id=injected>&amp;"


@pytest.fixture(scope="module")
def waiting(served):
    """A subscription without consumers, whose messages age while the other tests run."""
    served.topic("waiting")
    served.subscription("waiting", "waiting")
    served.publish("waiting", "the first", "the second")


def test_messages_are_read_in_pages_from_an_offset_and_from_a_time(served, page, name, waiting):
    served.topic(name)
    served.publish(name, *map(str, range(60)))
    time.sleep(0.01)  # so that the append times differ
    served.publish(name, b"\xff\x00")
    values = page.locator(".message .preview")
    page.goto(f"{served.origin}/messages?topic={name}")
    expect(values).to_have_text(["0xff00", *map(str, range(59, 10, -1))])
    appended = page.locator("time").first.get_attribute("datetime")
    page.get_by_role("link", name="Older").click()
    expect(values).to_have_text([str(n) for n in range(10, -1, -1)])
    page.goto(f"{served.origin}/messages?topic={name}&from=offset&at=58")
    expect(values).to_have_text(["58", "59", "0xff00"])
    page.goto(f"{served.origin}/messages?topic={name}&from=time&at={appended}")
    expect(values).to_have_text(["0xff00"])
    assert page.request.get(f"{served.origin}/value?topic={name}&offset=60").body() == b"\xff\x00"


def test_a_live_tail_shows_all_of_a_quiet_topic_and_says_that_it_samples_a_busy_one(served, page, name):
    served.topic(name)
    page.goto(f"{served.origin}/messages?topic={name}")
    page.get_by_role("button", name="Live tail").click()
    served.publish(name, "one", "two")
    expect(page.locator(".message .preview")).to_have_text(["two", "one"])
    expect(page.locator("#tail")).to_have_text("Live: 2 new messages.")
    for _ in range(5):
        served.publish(name, *["many"] * 1_000)
    expect(page.locator("#tail")).to_contain_text(re.compile(r"This is a sample .*: [\d,]{5} skipped"))
    page.get_by_role("button", name="Stop").click()
    expect(page.locator("#tail")).to_contain_text("Stopped")


def test_markup_in_names_keys_headers_and_values_stays_text(served, page):
    full = f"default/{MARKUP}"
    served.topic(MARKUP)
    served.topic(f"dead{MARKUP}")
    served.subscription(MARKUP, MARKUP, dead_letter_topic=f"default/dead{MARKUP}", deliveries_max=9)
    served.publish(MARKUP, MARKUP, '["<b id=injected>"]', MARKUP, key=MARKUP, **{MARKUP: MARKUP})
    served.consume(MARKUP, 1, reject=MARKUP)
    served.weir("group", "reset", MARKUP, "--topic", MARKUP, "--to", "earliest")

    def check(path, **query):
        response = page.goto(f"{served.origin}{path}?{urlencode(query)}")
        expect(page.locator("main")).to_contain_text(MARKUP)
        expect(page.locator("#injected, main img")).to_have_count(0)
        return response.status

    for path in ("/topic", "/messages", "/message", "/publish"):
        assert check(path, topic=full, key=MARKUP, value=f"</textarea>{MARKUP}") == 200
    for path in ("/subscription", "/seek", "/redrive", "/consumers", "/delivery"):
        assert check(path, subscription=full, to="latest", offset=1, reason=f"rejected: {MARKUP}") == 200
    assert check("/group", group=full) == 200
    for path in ("/topics", "/subscriptions", "/groups", "/dead-letters"):
        assert check(path, q=MARKUP) == 200
    assert check("/messages", topic=full, partition=MARKUP) == 400
    assert check("/topic", topic=f"no{MARKUP}") == 404
    check("/messages", topic=full, live=1)
    served.publish(MARKUP, f"new{MARKUP}", key=MARKUP)
    expect(page.locator(".message .preview").first).to_have_text(f"new{MARKUP}")
    expect(page.locator("#injected, main img")).to_have_count(0)


def test_wrong_input_is_explained_and_kept(served, page, name):
    served.topic(name)
    served.subscription(name, name)
    for query, remedy in [
        (f"messages?topic={name}&kind=cel&filter=key ==", "The filter is invalid"),
        (f"messages?topic={name}&from=time&at=noon", "an age such as 15m"),
        (f"messages?topic={name}&partition=7", "has no partition 7"),
        (f"messages?topic={name}&cursor=x", "cursor is damaged"),
        (f"message?topic={name}&offset=7", "no readable message at offset 7"),
        (f"seek?subscription={name}&to=offset&at=7", "has the offsets 0 to 0"),
        (f"seek?subscription={name}&to=latest&partition=7", "check the topic and the number"),
        ("topic", "lacks the parameter topic"),
    ]:
        assert page.goto(f"{served.origin}/{query}").status in (400, 404), query
        expect(page.get_by_role("alert")).to_contain_text(remedy)
    page.goto(f"{served.origin}/publish?topic={name}")
    page.locator("[name=value]").fill("\nlong work")
    page.locator("[name=headers]").fill("plain")
    page.get_by_role("button", name="Publish").click()
    expect(page.get_by_role("alert")).to_contain_text("use name=value")
    expect(page.locator("[name=value]")).to_have_value("\nlong work")
    assert served.stored(name) == 0


def test_a_seek_of_one_partition_leaves_the_others(served, page, name):
    served.topic(name, partitions=2)
    served.subscription(name, name)
    for partition in (0, 1):
        request = v1.PublishRequest(topic=name, partition=partition, messages=[v1.Message(value=b"x")] * 3)
        v1.PublisherStub(served.client.channel).Publish(request)
    page.goto(f"{served.origin}/subscription?subscription={name}")
    page.get_by_role("link", name="Seek past it").click()
    expect(figure(page, "Skipped")).to_have_text("1")
    page.get_by_role("button", name="Move 1 partition").click()
    expect(figure(page, "Backlog")).to_have_text("5")


def test_a_group_shows_its_lag_and_members_and_moves_only_without_them(served, page, name):
    served.topic(name)
    served.publish(name, *"abc")
    served.weir("group", "reset", name, "--topic", name, "--to", "earliest")
    page.goto(f"{served.origin}/seek?group={name}&to=offset&at=1")
    page.get_by_role("button", name="Move 1 partition").click()
    expect(figure(page, "Lag")).to_have_text("2")
    served.start("kcat", "-q", "-b", served.brokers[0]["kafka"], "-X", f"client.id={MARKUP}", "-G", name, name)
    expect(page.get_by_role("table", name="Partitions")).to_contain_text(MARKUP)
    page.goto(f"{served.origin}/connections?q=injected")
    expect(page.get_by_role("table", name="Connections").locator("td")).to_contain_text([MARKUP, "kafka"])
    page.goto(f"{served.origin}/seek?group={name}&to=earliest")
    page.get_by_role("button", name="Move 1 partition").click()
    expect(page.get_by_role("alert")).to_contain_text(re.compile("The seek has failed.*member"))


def test_a_half_message_is_listed_until_it_is_decided(served: Served, page: Page, name: str) -> None:
    served.topic(name)
    stub = v1.TransactionsStub(served.client.channel)
    publishes = [v1.TransactionPublish(topic=name, messages=[v1.Message(value=b"x")])]
    stub.Prepare(v1.PrepareRequest(group=name, id=MARKUP, publishes=publishes, check_after_ms=0, checks_max=1))
    page.get_by_label("Sections").get_by_role("link", name="Transactions").click()
    row = page.get_by_role("row").filter(has_text=name)
    expect(row).to_contain_text(re.compile("Open.*Half message.*Check is due"))
    expect(row).to_contain_text(MARKUP)
    expect(page.locator("#injected, main img")).to_have_count(0)
    assert stub.Check(v1.CheckRequest(group=name, wait_ms=30_000)).questions
    stub.Decide(v1.DecideRequest(group=name, id=MARKUP, decision=v1.DECISION_UNKNOWN))
    expect(row).to_contain_text("Parked")
    expect(page.locator(".explanation")).to_contain_text("1 parked half message")
    page.set_viewport_size({"width": 360, "height": 700})
    assert page.evaluate("document.documentElement.scrollWidth") == 360
    stub.Decide(v1.DecideRequest(group=name, id=MARKUP, decision=v1.DECISION_COMMIT, wait_applied=True))
    expect(row).to_have_count(0)
    page.get_by_role("link", name="All", exact=True).click()
    expect(row).to_contain_text("Committed")


def test_pages_fit_a_narrow_screen_and_keep_the_chosen_theme(served, page, waiting):
    def background():
        return page.evaluate("getComputedStyle(document.body).backgroundColor")

    light = background()
    page.emulate_media(color_scheme="dark")
    dark = background()
    page.emulate_media(color_scheme="light")
    page.get_by_label("Switch between light and dark").click()
    page.set_viewport_size({"width": 360, "height": 700})
    for path in ("", "topics", "topic", "messages", "publish", "subscriptions", "subscription", "seek", "dead-letters"):
        page.goto(f"{served.origin}/{path}?topic=default/waiting&subscription=default/waiting&to=latest")
        assert page.evaluate("document.documentElement.scrollWidth") == 360, path
        assert background() == dark != light


def test_an_open_page_says_why_a_subscription_lags_and_when_it_has_caught_up(served, page, waiting):
    page.goto(f"{served.origin}/findings?q=default/waiting")
    page.get_by_role("link", name="default/waiting").click()
    expect(page.locator(".explanation")).to_contain_text("no consumer is connected")
    expect(page.locator(".value")).to_have_text("the first")
    expect(page).to_have_title(re.compile(r"^\(\d+\) default/waiting"))
    page.get_by_role("link", name="Seek", exact=True).focus()
    served.consume("waiting", 2)
    expect(page.locator(".explanation")).to_contain_text("Keeps up")
    expect(page.locator(".value")).to_have_count(0)
    expect(page.get_by_role("link", name="Seek", exact=True)).to_be_focused()
    page.locator(".chart svg").first.hover(position={"x": 1, "y": 50})
    expect(page.locator(".when").first).to_contain_text("UTC")


def test_a_page_says_when_the_brokers_or_the_console_stop_answering(blank, tmp_path):
    own = Served(tmp_path)
    try:
        blank.goto(own.console())
        expect(blank.locator(".title")).to_contain_text("Healthy")
        own.programs[0].kill()
        expect(blank.get_by_role("alert")).to_contain_text("The cluster cannot be read")
    finally:
        own.stop()
    expect(blank.locator("#offline")).to_contain_text("The console does not answer")
