"""A plugin of pytest. kombu's tests expect that localhost:12345 refuses them, so it holds that port without listening."""

import socket

held = []
for family, kind, _, _, address in set(socket.getaddrinfo("localhost", 12345, type=socket.SOCK_STREAM)):
    held.append(socket.socket(family, kind))
    held[-1].bind(address)
