#!/usr/bin/env bash
# Runs Checkstyle, and javac with all warnings, on the Java library and the programs that use it.
set -euo pipefail
# shellcheck source=clients/java/build-functions.sh
. "$(dirname "$0")/build-functions.sh"
programs=("$root/tests/clients/packages/driver/java" "$root/bench/clients/services/java")
sources=("$library/src/test" "$library/examples/shop/src" "$root/examples/services/java/src")

classes=$(compile_library)
compile "$classes" "${sources[@]}" > /dev/null
for program in "${programs[@]}"; do
  compile_program "$program" > /dev/null
done

tools=$(dependencies "$library/tools/pom.xml")
java "${quick_start[@]}" -cp "$tools" com.puppycrawl.tools.checkstyle.Main -c "$library/tools/checkstyle.xml" \
  "$library/src/main" "$library/examples/spring/src" "${sources[@]}" "${programs[@]}"
