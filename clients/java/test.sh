#!/usr/bin/env bash
# Runs the tests of `mvn test` without compiling the stubs again. They need `weir` in WEIR_BIN_DIR or the PATH.
set -euo pipefail
# shellcheck source=clients/java/build-functions.sh
. "$(dirname "$0")/build-functions.sh"
classes=$(compile_library)
tests=$(compile "$classes" "$library/src/test")
tools=$(dependencies "$library/tools/pom.xml")
exec java "${quick_start[@]}" -cp "$tests:$tools" org.junit.platform.console.ConsoleLauncher execute \
  --scan-classpath "${tests%%:*}" --fail-if-no-tests --disable-banner --details summary "$@"
