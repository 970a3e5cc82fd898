# Starts the servers for the suites of AMQP 1.0 and STOMP, as ../amqp/server.sh does for AMQP 0-9-1.
# shellcheck shell=bash
clients=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=tests/clients/amqp/server.sh
. "$clients/amqp/server.sh"

# classpath FOLDER prints the class path for the pom.xml of a folder. Maven runs only if that has changed.
classpath() {
  local kept
  kept=$HOME/.cache/weir/clients/classpath-$(sha256sum <"$1/pom.xml" | cut -c1-16)
  mkdir -p "$(dirname "$kept")"
  [ -s "$kept" ] || mvn -q -B -f "$1/pom.xml" dependency:build-classpath -Dmdep.outputFile="$kept" >&2
  cat "$kept"
}

start_activemq() {
  local path
  path=$(classpath "$clients/activemq/oracle")
  exec 3< <(exec java -cp "$path" "$clients/activemq/oracle/Broker.java" "${work:?}/activemq" 2>"$work/activemq.log")
  server_processes=("$!" "${server_processes[@]}")
  read -r -t 120 -u 3 AMQP_PORT ACTIVEMQ_STOMP_PORT || { cat "$work/activemq.log" >&2 && echo "ActiveMQ has not started" >&2 && return 1; }
  export AMQP_PORT ACTIVEMQ_STOMP_PORT
}
