#!/usr/bin/env bash
# The demonstration of `make run`: starts an embedded broker with the manifests of this folder, publishes and consumes, and keeps serving.
set -euo pipefail
cd "$(dirname "$0")/.."
weir="${WEIR_BIN_DIR:-target/debug}/weir"
temporary=$(mktemp -d)
data=${WEIR_DATA:-$temporary/weir}
export WEIR_LOG=${WEIR_LOG:-warn}
say() { printf '\n\033[1m%s\033[0m\n' "$*"; }

printed=$temporary/printed
: > "$printed"
say "weir serve --manifests examples --data $data --console-allow-changes"
"$weir" serve --manifests examples --data "$data" --console-allow-changes > >(tee "$printed") &
server=$!
trap 'kill $server 2>/dev/null || true; wait $server 2>/dev/null || true; rm -rf "$temporary"' EXIT

# The commands acknowledge messages, so they must reach this broker, and not the user's cluster or another broker on the same port.
unset "${!WEIR_@}"
export WEIR_CONFIG=$temporary/no-contexts
until WEIR_SERVER=$(sed -n 's/^broker .*: clients \([^,]*\),.*/\1/p' "$printed" | grep .); do
  kill -0 $server 2>/dev/null || exit 1
  sleep 0.1
done
export WEIR_SERVER
for _ in $(seq 100); do "$weir" subscription list | grep -q default/stock && break; sleep 0.1; done

say "weir topic list"
"$weir" topic list
say "publishing three orders of two customers (weir publish orders --key NAME)"
printf '%s\n' "2 x coffee" "1 x tea" | "$weir" publish orders --key alice
echo "3 x cake" | "$weir" publish orders --key bob
say "weir consume --topic orders --from earliest --max 3"
"$weir" consume --topic orders --from earliest --max 3
say "weir consume --subscription mail --max 3 (acknowledges them; the subscription 'stock' still has its own)"
"$weir" consume --subscription mail --max 3
say "It keeps serving until you press Ctrl-C. In another terminal, try:"
cat <<T
  $weir consume --topic orders --server $WEIR_SERVER
  grpcurl -plaintext 127.0.0.1:7420 list
  grpcurl -plaintext -d '{"topic":"orders","messages":[{"key":"YW5u","value":"aGVsbG8="}]}' 127.0.0.1:7420 weir.v1.Publisher/Publish
  curl http://127.0.0.1:9464/metrics
T
say "In a browser, open the console:"
sed -n 's/^console: /  /p' "$printed"
wait $server
