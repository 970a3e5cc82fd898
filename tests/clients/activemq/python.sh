#!/usr/bin/env bash
# Installs the clients for Python unless they are in the user's cache, and prints the path of their interpreter.
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
harness python queues 'stomp.py pyzmq python-qpid-proton pika'
