#!/usr/bin/env bash
# Installs the clients for Python unless they are in the user's cache, and prints the path of their interpreter.
#   python.sh [NAME REQUIREMENT…]    an environment of that name, with further packages
set -euo pipefail
venv=$("$(dirname "$0")/../../../clients/venv.sh" "${1:-activemq}" stomp.py==9.0.0 pyzmq==27.1.0 python-qpid-proton==0.40.0 pika==1.5.2 \
  pytest==8.4.2 pytest-timeout==2.4.0 "${@:2}")
echo "$venv/bin/python"
