#!/usr/bin/env bash
# Runs generated programs against the program `weir` of WEIR_BIN_DIR and against an original, and compares the outcomes.
#   run.sh rabbitmq                       AMQP 0-9-1
#   run.sh activemq                       STOMP and AMQP 1.0
#   KAFKA_BOOTSTRAP=… run.sh kafka        Kafka's transactions; tests/system/differential.rs starts Kafka
# It draws fresh seeds for MINUTES (5). SEED=N runs only that seed's program, and PROGRAM=FILE a printed one.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
python=$("$here/../clients/activemq/python.sh" differential hypothesis==6.179.0 kio==0.6.5)
WEIR_BIN_DIR=$(realpath -m "${WEIR_BIN_DIR:-$here/../../target/release}")
work=$(mktemp -d)
# shellcheck source=tests/clients/activemq/servers.sh
. "$here/../clients/activemq/servers.sh"
trap stop_server EXIT
export WEIR_BIN_DIR AGAINST=weir AMQP_PORT='' PYTHONDONTWRITEBYTECODE=1
export PYTHONPATH=$clients/amqp:$clients/activemq HYPOTHESIS_STORAGE_DIRECTORY=$work/hypothesis

"$python" -m pytest --quiet -p no:cacheprovider "$here"

case ${1:-} in
rabbitmq) start_rabbitmq ;;
activemq) ACTIVEMQ_TRANSFORMER=jms start_activemq ;;
kafka) : "${KAFKA_BOOTSTRAP:?it must list the brokers of a Kafka for tests}" ;;
*) echo "usage: run.sh rabbitmq|activemq|kafka" >&2 && exit 1 ;;
esac
TMPDIR=$work "$python" -u "$here/search.py" "$1"
