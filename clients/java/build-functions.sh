# Compiles the library and the programs that use it, outside the checkout. Maven would compile the large stubs again after
# each change of the library, so here it builds only those, and javac does the rest.
# shellcheck shell=bash
shopt -s inherit_errexit
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
library=$root/clients/java
cache=$("$root/.ci/cache-dir")/clients/java
quick_start=(-XX:TieredStopAtLevel=1 -XX:+UseSerialGC)

maven() { MAVEN_OPTS="${quick_start[*]} ${MAVEN_OPTS:-}" mvn --quiet --batch-mode "$@" >&2; }

digest() { find "$@" -type f -print0 | sort -z | xargs -0 cat | sha256sum; }

# cached KEY COMMAND… runs the command in an empty folder, once for each key, and prints that folder.
cached() (
  folder=$cache/$(sha256sum <<< "$1" | cut -c-16)
  mkdir -p "$folder"
  exec 9< "$folder"
  flock 9

  cd "$folder" || exit
  if [ ! -e complete ]; then
    find . -mindepth 1 -delete
    "${@:2}" >&2
  fi

  touch complete .
  find "$cache" -mindepth 1 -maxdepth 1 -mtime +7 -exec rm -rf {} +
  pwd
)

# Prints the class path of the dependencies in a pom.xml.
dependencies() {
  local folder
  folder=$(cached "$(digest "$1")" resolve "$1")
  cat "$folder/classpath"
}

resolve() { maven --file "$1" dependency:build-classpath -Dmdep.outputFile="$PWD/classpath"; }

copy_project() {
  mkdir -p clients/java proto
  cp "$library/pom.xml" clients/java
  cp -r "$root/proto/proto" proto
}

build_stubs() {
  copy_project
  maven --file clients/java compile
}

# compile CLASSPATH FOLDER… compiles the sources in the folders, and prints the class path with their classes.
compile() {
  local sources folder
  mapfile -t sources < <(find "${@:2}" -name '*.java')
  folder=$(cached "$1 $(digest "${sources[@]}")" javac "${quick_start[@]/#/-J}" --release 17 -encoding UTF-8 -g -proc:none \
    -Xlint:all,-classfile,-path -Xdoclint:all,-missing -Werror -cp "$1" -d . "${sources[@]}")
  echo "$folder:$1"
}

# Prints the class path of the library.
compile_library() {
  local stubs jars
  stubs=$(cached "$(digest "$library/pom.xml" "$root/proto/proto")" build_stubs)
  jars=$(dependencies "$library/pom.xml")
  compile "$stubs/clients/java/target/classes:$jars" "$library/src/main"
}

# Prints the class path of a program, whose folder has a pom.xml with its dependencies other than the library.
compile_program() {
  local classes jars
  classes=$(compile_library)
  jars=$(dependencies "$1/pom.xml")
  compile "$classes:$jars" "$1"
}

# launcher FILE ARGUMENT… writes an executable that runs java.
launcher() {
  mkdir -p "$(dirname "$1")"
  printf '#!/usr/bin/env bash\nexec java %s"$@"\n' "$(printf '%q ' "${@:2}")" > "$1"
  chmod +x "$1"
}
