"""A sign-up is stored. Mail, notice and recommendation follow, each with its own retries."""

from story import ack, consume, headers, message, nack, publish, pull, subscribe, take, text

wants_mail = {f"user-{at}": "yes" if at % 5 else "no" for at in range(50)}
publish("signups", [message(user, user, {"mail": mail}) for user, mail in wants_mail.items()])
print("50 sign-ups are stored")

mailed = consume("welcome-mail", 40)
assert all(wants_mail[user] == "yes" for user in mailed) and not pull("welcome-mail")
print("welcome mails: 40 sent, and none to those who wanted none (a filter)")

noticed = set()
while len(noticed) < 50:
    [got] = take("guide-notice", 1)
    if got.delivery_attempt == 1:
        nack("guide-notice", got)  # the notice service fails once for each user
    else:
        noticed.add(text(got))
        ack("guide-notice", got)
print("guide notices: each failed at first, and all 50 went out")

for got in take("recommendation", 49 + 3):
    settle = nack if text(got) == "user-13" else ack  # this user's recommendation always fails
    settle("recommendation", got)
assert not pull("recommendation"), "user-13 is still redelivered"
print("recommendations: 49 made; user-13 failed 3 times and delayed no other user")

subscribe("support", topic="signups-dead", from_earliest=True)
[dead] = take("support", 1)
assert text(dead) == "user-13"
print("its sign-up is in the dead-letter topic:", headers(dead))
