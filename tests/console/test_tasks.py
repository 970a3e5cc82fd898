"""What users do in the console, with a mouse and with the keyboard alone."""

from playwright.sync_api import expect
from weir import v1


def figure(page, label):
    return page.locator(".tile", has=page.get_by_text(label, exact=True)).locator(".figure")


def test_a_published_message_is_shown_and_found_by_filters(served, page, user, name):
    served.topic(name, partitions=2)
    served.publish(name, "tea", "cake", region="us")
    user.find("Topics", name)
    user.follow("Publish")
    user.enter(user.field("key"), "ann")
    user.enter(user.field("value"), '{"cups":2}')
    user.enter(user.field("headers"), "region=eu")
    user.submit("Publish")
    expect(page.get_by_role("status")).to_contain_text("Published to partition")
    assert page.locator(".value").inner_text() == '{\n  "cups": 2\n}'
    user.follow("Hex")
    expect(page.locator(".value")).to_contain_text("7b 22 63 75")

    user.follow("Messages")
    values = page.locator(".message .preview")
    expect(values).to_have_text(['{"cups":2}', "cake", "tea"])
    user.enter(user.field("filter"), "cak")
    user.submit("Show")
    expect(values).to_have_text(["cake"])
    user.choose(user.field("kind"), "CEL filter")
    user.enter(user.field("filter"), "headers.region == 'eu'")
    user.submit("Show")
    expect(page.get_by_role("status")).to_have_text("1 message of the 3 searched")
    user.press(page.locator(".message summary"))
    expect(page.locator(".headers")).to_be_visible()
    expect(page.locator(".headers > *")).to_have_text(["region", "eu"])


def test_a_seek_moves_nothing_until_its_preview_is_confirmed(served, page, user, name):
    served.topic(name)
    served.subscription(name, name)
    served.publish(name, *"abcde")
    served.consume(name, 4)
    user.find("Subscriptions", name)
    user.follow("Seek")
    user.choose(user.field("to"), "An offset")
    user.enter(user.field("at"), "1")
    user.submit("Preview")
    for label, count in [("Delivered again", "3"), ("Skipped", "0"), ("Backlog afterwards", "4")]:
        expect(figure(page, label)).to_have_text(count)
    assert served.backlog(name) == 1
    user.submit("Move 1 partition")
    expect(page.get_by_role("status")).to_have_text("Moved 1 partition.")
    expect(figure(page, "Backlog")).to_have_text("4")
    assert sorted(served.consume(name, 4)) == list("bcde")


def test_a_dead_letter_is_found_by_its_reason_and_redriven(served, page, user, name):
    dead = f"default/dead-{name}"
    served.topic(name)
    served.topic(dead)
    other = name.replace("-", ".")
    for subscription in (name, other):
        served.subscription(subscription, name, deliveries_max=5, dead_letter_topic=dead)
    served.publish(name, "a", "b", "c")
    served.consume(name, 2, reject="no address")
    served.consume(name, 1, reject="no stock")
    served.consume(other, 3, reject="of another subscription")
    user.find("Dead letters", name)
    reasons = page.get_by_role("table", name="Reasons").locator("td:not(.minor)")
    expect(reasons).to_have_text(["rejected: no address", "2", "rejected: no stock", "1"])
    user.follow("rejected: no stock")
    expect(page.locator(".message .preview")).to_have_text(["c"])
    user.submit("Redrive")
    expect(page.get_by_role("status")).to_have_text("Redrove 1 dead letter.")
    assert served.consume(name, 1) == ["c"]
    expect(reasons).to_have_text(["rejected: no address", "2"])
    user.enter(user.field("max"), "1")
    user.submit("Redrive")
    expect(reasons).to_have_text(["rejected: no address", "1"])
    user.submit("Redrive")
    expect(page.get_by_text("No dead letter waits")).to_be_visible()
    assert sorted(served.consume(name, 2)) == ["a", "b"]


def test_chosen_dead_letters_are_skipped_or_redriven(served, page, user, name):
    served.topic(name)
    served.topic(f"dead-{name}")
    served.subscription(name, name, deliveries_max=5, dead_letter_topic=f"default/dead-{name}")
    served.publish(name, *"abcde")
    served.consume(name, 3, reject="busy")
    served.consume(name, 2, reject="two\nlines")
    user.find("Dead letters", name)
    user.follow("rejected: two lines")
    user.press(page.get_by_text("Skip them instead"))
    user.submit("Skip all with this reason")
    expect(page.get_by_role("status")).to_have_text("Skipped 2 dead letters.")

    for value, button in [("b", "Redrive this one"), ("c", "Skip this one")]:
        user.press(page.locator(".message summary", has=page.get_by_text(value, exact=True)))
        user.submit(button)
        expect(page.get_by_role("status")).to_contain_text("1 dead letter.")
    expect(page.locator(".message .preview")).to_have_text(["a"])
    assert served.consume(name, 1) == ["b"]
    assert served.stored(name) == 6


def test_a_held_message_names_its_consumer_and_is_skipped(served, page, user, name):
    served.topic(name)
    served.subscription(name, name, ack_deadline_ms=3_600_000)
    served.publish(name, "stuck", "fine")
    request = v1.PullMessagesRequest(subscription=name, consumer="<b>pod-7", messages_max=1, wait_ms=30_000)
    served.subscriber.Pull(request)
    user.find("Subscriptions", name)
    expect(page.locator("main")).to_contain_text("It is held by <b>pod-7")

    user.open(page.get_by_label("Pages of this object").get_by_role("link", name="Consumers"))
    expect(page.get_by_role("table", name="Consumers").locator("td")).to_contain_text(["<b>pod-7", "1", "grpc"])
    user.enter(user.field("offset"), "0")
    user.submit("Look up")
    expect(page.locator(".value")).to_have_text("stuck")
    user.submit("Skip this message")
    expect(page.get_by_role("status")).to_contain_text("Skipped partition 0 offset 0")
    assert served.consume(name, 1) == ["fine"]
    assert served.backlog(name) == 0


def test_a_message_is_published_to_an_exchange(served, page, user, name):
    served.topic(name)
    served.subscription(name, name)
    served.weir("exchange", "create", name)
    served.weir("exchange", "bind", name, name, "--key=paid")
    user.find("Exchanges", name)
    user.follow("Publish")
    user.enter(user.field("value"), "order")
    user.submit("Publish")
    expect(page.get_by_role("alert")).to_contain_text("No binding of exchange")

    user.enter(user.field("routing_key"), "paid")
    user.submit("Publish")
    expect(page.get_by_role("status")).to_have_text("Published to 1 topic.")
    assert served.consume(name, 1) == ["order"]
