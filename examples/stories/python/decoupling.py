"""A consumer that was down misses no message, and continues at its position."""

from story import consume, message, publish, pull

orders = [message(f"customer-{at % 7}", f"order {at}") for at in range(100)]
publish("orders", orders[:60])
print("60 orders were published; the mailer has never run")

mailed = consume("mailer", 40)
print("the mailer started, sent 40 mails, and stopped")

publish("orders", orders[60:])
print("40 more orders were published meanwhile; the shop noticed nothing")

mailed += consume("mailer", 60)
assert len(set(mailed)) == 100 and not pull("mailer"), "an order was mailed twice"
print("the mailer came back, and every order has been mailed once")
