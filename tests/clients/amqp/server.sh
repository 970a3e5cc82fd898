# Starts the server for a suite of AMQP 0-9-1: the program `weir` of WEIR_BIN_DIR, or RabbitMQ with AGAINST=rabbitmq.
# A script sets `work` to a temporary folder and calls `start_server`. The server and the folder end with the script.
# shellcheck shell=bash
: "${work:?it must name a temporary folder}"
rabbitmq_version=4.2.5
server_processes=()

start_weir() {
  local printed
  exec 3< <(WEIR_LOG=${WEIR_LOG:-warn} exec "${WEIR_BIN_DIR:?it must name the folder of the program weir}/weir" serve \
    --output json --amqp=0 --listen 127.0.0.1:0 --no-console --data "$work/data" 2>"$work/weir.log")
  server_processes=("$!")
  read -r -t 120 -u 3 printed || { cat "$work/weir.log" >&2 && echo "weir serve has not started" >&2 && return 1; }
  AMQP_PORT=$(jq -er '.brokers[0].amqp | split(":")[-1]' <<<"$printed")
}

free_ports() {
  python3 -c '
import socket, sys
print(*(each.getsockname()[1] for each in [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]))' "$1"
}

# Starts RABBITMQ_NODES (1) nodes. AMQP_PORT is that of the first one. With STOMP_PORT, one node serves STOMP there.
start_rabbitmq() {
  local home=$HOME/.cache/weir/tools/rabbitmq-server-$rabbitmq_version epmd node
  if [ ! -x "$home/bin/rabbitmq-server" ]; then
    command -v micromamba >/dev/null || { echo "please install micromamba first" >&2 && return 1; }
    micromamba create --quiet --yes --prefix "$home" --override-channels --channel conda-forge \
      "rabbitmq-server=$rabbitmq_version" >&2
  fi
  echo "[${STOMP_PORT:+rabbitmq_stomp}]." >"$work/plugins"
  # Erlang would start an epmd that listens on every address and outlives it.
  epmd=$(free_ports 1)
  "$home/lib/erlang/bin/epmd" -address 127.0.0.1 -port "$epmd" &
  server_processes=("$!")
  for node in $(seq "${RABBITMQ_NODES:-1}"); do
    start_rabbitmq_node "$home" "$epmd" "$node" || return
  done
}

start_rabbitmq_node() {
  local home=$1 epmd=$2 node=$3 port distribution end other
  read -r port distribution < <(free_ports 2)
  AMQP_PORT=${AMQP_PORT:-$port}
  {
    echo "listeners.tcp.1 = 127.0.0.1:$port"
    [ -z "${STOMP_PORT:-}" ] || echo "stomp.listeners.tcp.1 = 127.0.0.1:$STOMP_PORT"
    for other in $(seq "$node"); do echo "cluster_formation.classic_config.nodes.$other = oracle-$other@localhost"; done
  } >"$work/rabbitmq-$node.conf"
  # Its schedulers sleep when idle, instead of spinning.
  HOME=$work PATH=$home/bin:$PATH ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT=$epmd ERL_CRASH_DUMP_SECONDS=0 \
    ERL_AFLAGS='-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +sbwt none +sbwtdcpu none +sbwtdio none' \
    RABBITMQ_NODENAME=oracle-$node@localhost RABBITMQ_DIST_PORT=$distribution RABBITMQ_CONFIG_FILE=$work/rabbitmq-$node.conf \
    RABBITMQ_ENABLED_PLUGINS_FILE=$work/plugins RABBITMQ_MNESIA_BASE=$work/data RABBITMQ_LOG_BASE=$work/log \
    "$home/lib/rabbitmq/sbin/rabbitmq-server" >"$work/rabbitmq-$node.log" 2>&1 &
  server_processes=("$!" "${server_processes[@]}")
  end=$((SECONDS + 180))
  until grep -qs 'completed with . plugins' "$work/rabbitmq-$node.log"; do
    if ((SECONDS > end)) || ! kill -0 "${server_processes[0]}" 2>/dev/null; then
      cat "$work/rabbitmq-$node.log" >&2
      echo "RabbitMQ has not started" >&2 && return 1
    fi
    sleep 0.2
  done
  # one that does not find the others starts alone
  ((node == 1)) || grep -qs "rabbit on node 'oracle-1@localhost' up" "$work/log/oracle-$node@localhost.log" ||
    { echo "node $node of RabbitMQ has not joined the first one" >&2 && return 1; }
}

stop_server() {
  local process
  for process in "${server_processes[@]}"; do
    kill "$process" 2>/dev/null && tail --pid "$process" --sleep-interval 0.1 -f /dev/null
  done
  grep -s -E ' ERROR |panicked' "$work/weir.log" >&2 || true
  rm -rf "$work"
}

# Exports AMQP_PORT, a port of 127.0.0.1, and AMQP_URL. With RUNNING_AMQP_PORT, it uses that server instead of a new one.
start_server() {
  trap stop_server EXIT
  export AGAINST=${AGAINST:-weir} AMQP_PORT=${RUNNING_AMQP_PORT:-}
  case $AGAINST in
  weir | rabbitmq) [ -n "$AMQP_PORT" ] || "start_$AGAINST" ;;
  *) echo "AGAINST=$AGAINST: it must be weir or rabbitmq" >&2 && return 1 ;;
  esac
  export AMQP_URL=amqp://guest:guest@127.0.0.1:$AMQP_PORT/
}
