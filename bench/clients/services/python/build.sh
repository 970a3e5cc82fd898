#!/usr/bin/env bash
# Writes the program OUT/bench-python.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../../.." && pwd)
mkdir -p "${1:?usage: build.sh OUT}"

mapfile -t packages < <(grep -E '^(grpcio|protobuf|googleapis-common-protos|confluent-kafka|nats-py)==' "$root/tests/harness/versions.txt")
venv=$("$root/clients/venv.sh" bench-services "${packages[@]}")

printf '#!/usr/bin/env bash\nPYTHONPATH=%q exec %q -B %q "$@"\n' \
  "$root/clients/python" "$venv/bin/python" "$here/main.py" > "$1/bench-python"
chmod +x "$1/bench-python"
