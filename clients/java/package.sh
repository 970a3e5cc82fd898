#!/usr/bin/env bash
# Writes the Java library as a jar with its pom. Needs a JDK and Maven.
#   clients/java/package.sh OUT
set -euo pipefail
# shellcheck source=clients/java/build-functions.sh
. "$(dirname "$0")/build-functions.sh"
out=${1:?usage: package.sh OUT}

build_jar() {
  copy_project
  cp -r "$library/src" "$library/LICENSE" clients/java
  maven --file clients/java -Dmaven.test.skip package
}

built=$(cached "$(digest "$library"/{pom.xml,LICENSE,src/main} "$root/proto/proto")" build_jar)
jar=$(basename "$built"/clients/java/target/weir-client-*.jar)
install -D -m 644 "$built/clients/java/target/$jar" "$out/$jar"
install -m 644 "$library/pom.xml" "$out/${jar%.jar}.pom"
