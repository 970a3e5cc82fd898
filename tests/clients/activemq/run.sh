#!/usr/bin/env bash
# Tests the clients of AMQP 1.0, STOMP and ZeroMQ with the program `weir` of WEIR_BIN_DIR. Arguments are passed to pytest.
#   run.sh                    Qpid Proton, stomp.py and libzmq
#   run.sh -m application     Qpid JMS, Spring JMS, JeroMQ, rhea, stomp.js and go-amqp
#   AGAINST=oracles run.sh    the same with ActiveMQ, RabbitMQ's STOMP plugin and zmq_proxy
set -euo pipefail
# shellcheck source=tests/harness/harness.sh
. "$(dirname "$0")/../../harness/harness.sh"
export AGAINST=${AGAINST:-weir}
case $AGAINST in
weir) ;; # the tests start it
oracles) for server in rabbitmq-stomp activemq; do serve $server; done ;;
*) echo "AGAINST=$AGAINST: it must be weir or oracles" >&2 && exit 1 ;;
esac
run_pytest 'stomp.py pyzmq python-qpid-proton pika' -m 'not application and not failover' "$@"
