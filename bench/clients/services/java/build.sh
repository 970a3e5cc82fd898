#!/usr/bin/env bash
# Builds the Java library and its benchmark, and writes the executable OUT/bench-java.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=clients/java/build-functions.sh
. "$here/../../../../clients/java/build-functions.sh"
classpath=$(compile_program "$here")
# Without a limit, the JVM sizes its heap by the machine. With this one, a leak ends the run.
launcher "${1:?usage: build.sh OUT}/bench-java" -Xms256m -Xmx256m -XX:+ExitOnOutOfMemoryError -cp "$classpath" Bench
