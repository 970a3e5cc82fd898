#!/usr/bin/env bash
# Tests RabbitMQ's clients with the program `weir` of WEIR_BIN_DIR, or with AGAINST=rabbitmq. Arguments are passed to pytest.
#   run.sh                                the probe and the tutorials
#   run.sh -m application                 Celery, aio-pika, amqplib and Spring AMQP
#   WEIR_BLESS=1 AGAINST=rabbitmq run.sh  records RabbitMQ's observations in rabbitmq.txt
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
venv=$("$root/clients/venv.sh" amqp pika==1.5.2 pytest==8.4.2 pytest-timeout==2.4.0 pytest-xdist==3.8.0)
WEIR_BIN_DIR=$(realpath -m "${WEIR_BIN_DIR:-$root/target/release}")
work=$(mktemp -d)
# shellcheck source=tests/clients/amqp/server.sh
. "$here/server.sh"
start_server
cd "$here"
PYTHONDONTWRITEBYTECODE=1 "$venv/bin/python" -m pytest --quiet --show-capture=no -p no:cacheprovider --basetemp "$work/tests" \
  --numprocesses 4 --dist worksteal -m 'not application' "$@"
