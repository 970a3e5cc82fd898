#!/usr/bin/env bash
# Builds the Java library and its driver, and writes the executable OUT/driver-java.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=clients/java/build-functions.sh
. "$here/../../../../../clients/java/build-functions.sh"
classpath=$(compile_program "$here")
launcher "${1:?usage: build.sh OUT}/driver-java" "${quick_start[@]}" -cp "$classpath" Driver
