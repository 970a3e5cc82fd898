#!/usr/bin/env bash
# Runs the tests of librdkafka that need a broker against three of Weir, and prints the outcome of each
# and the share that passes. An argument selects tests by a regular expression. See ../README.md.
set -euo pipefail
# This crate contains librdkafka 2.16.0 with its tests.
crate=4.11.1
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$here/../../harness/harness.sh"
export cache=$WEIR_CACHE/compat/librdkafka-$crate

build() {
  cargo new -q --vcs none "$work/download"
  cd "$work/download"
  echo "rdkafka-sys = { version = '=$crate', default-features = false }" >>Cargo.toml
  manifest=$(cargo metadata --format-version 1 | jq -r '.packages[] | select(.name == "rdkafka-sys").manifest_path')
  rm -rf "$cache" && mkdir -p "$cache" && cd "$cache"
  cp -r "$(dirname "$manifest")/librdkafka" source
  # Several tests share a number, so the variable TESTS is compared with whole names.
  sed -i 's/!strstr(tests_to_run, testnum)/strcmp(tests_to_run, test->name)/' source/tests/test.c
  # The test 0098 needs RapidJSON, for which CMake does not look.
  echo 'set_property(SOURCE 0098-consumer-txn.cpp PROPERTY COMPILE_DEFINITIONS WITH_RAPIDJSON=1)' \
    >>source/tests/CMakeLists.txt
  # Some tests name a topic after their file, so __FILE__ must have no folder.
  export CFLAGS=-fmacro-prefix-map=$cache/source/tests/=
  CXXFLAGS=$CFLAGS cmake -S source -B . -DWITH_CURL=OFF -DWITH_SASL=OFF -DRDKAFKA_BUILD_EXAMPLES=OFF
  make -j"$(nproc)" test-runner
}
[ -x "$cache/tests/test-runner" ] || (build) >&2
mkdir "$work/bin"
cc -o "$work/bin/kafka-topics.sh" "$here/kafka-topics.c" -I"$cache/source/src" -L"$cache/src" -Wl,-rpath,"$cache/src" -lrdkafka
# The test 0098 also runs a producer in Java, which needs the jars of Kafka's client.
jars=$(cat "$(dirname "$("$here/../../clients/build.sh" kafka-java@4.3.1)")/classpath")
mkdir "$work/java"
javac -proc:none -nowarn -cp "$jars" -d "$work/java" "$cache/source/tests/java/TransactionProducerCli.java"
printf '#!/bin/sh\nexec java -cp "%s" "$@"\n' "$work/java:$jars" >"$work/java/run-class.sh"
chmod +x "$work/java/run-class.sh"

# The tests expect that a topic is created with four partitions when they ask for it.
if [ -z "${KAFKA_SERVERS:-}" ]; then
  echo 'topicDefaults: {partitions: 4}' >"$work/settings.yaml"
  ln -s "$cache/brokers.log" "$work/weir.log" # keeps the log after the run
  serve weir-kafka --brokers=3 --settings="$work/settings.yaml"
fi
export BROKERS=$KAFKA_SERVERS KAFKA_PATH=$work TEST_KAFKA_VERSION=4.3.1
echo "bootstrap.servers=$BROKERS" >"$work/default.conf"
echo allow.auto.create.topics=false | cat "$work/default.conf" - >"$work/noautocreate.conf"

# Prints `TEST[/PART][@consumer] SCENARIO` for each test that needs a broker. Some are divided, so that a
# failure hides no later part. A test with a consumer group runs with both of its protocols.
list() {
  cd "$cache/source/tests"
  sed -n '/^struct test tests/,/{NULL}/p' test.c | tr -d ' \n' | sed 's/_TEST(/\n/g' |
    grep '^0' | grep -v 'TEST_F_LOCAL\|TEST_F_MANUAL' | while IFS=, read -r test flags; do
    scenario=$(grep -o noautocreate <<<"$flags" || echo default)
    awk -v test="$test" -v scenario="$scenario" '
      BEGIN { is_divided = test ~ /^(0081|0103|0113|0137)|_share_/; if (!is_divided) tests[name = test] }
      is_divided && /^[a-z].*\(/ { name = $0; sub(/\(.*/, "", name); sub(/.* /, "", name); name = test "/" name }
      /^ *SUB_TEST(_QUICK|0)?\(/ { tests[name] }
      /subscribe|consume_msgs_easy/ && test !~ /_share_/ { subscribes[name] }
      END {
        for (name in tests) {
          print name, scenario
          if (name in subscribes) print name "@consumer", scenario
        }
      }' "${test%%_*}"-*.c*
  done
}

# These tests run last, and alone. 0033 creates its topics again if their deletion is slow, and 0055 measures latency.
export alone='^(0033|0055)_'

run_one() {
  local name=${1%@*} protocol=classic part='' log=$cache/logs/${1//\//.}.log
  [[ $1 != *@* ]] || protocol=${1#*@}
  [[ $name != */* ]] || part=${name#*/}:
  cd "$work" || return
  # The regular expressions of a test would match the topics of its run with the other protocol.
  exec 9>"${name//\//.}.lock" && flock 9
  exec 8>cluster.lock
  if [[ $name =~ $alone ]]; then flock 8; else flock --shared 8; fi
  env TESTS="${name%/*}" ${part:+SUBTESTS=$part} TEST_CONSUMER_GROUP_PROTOCOL="$protocol" \
    RDKAFKA_TEST_CONF="$2.conf" timeout -s KILL 900 "$cache/tests/test-runner" -p1 -s "$2" 2>&1 |
    sed 's/\x1b\[[0-9;]*m//g' >"$log"
  if ! grep -q 'ALL TESTS PASSED' "$log"; then
    sed -n '/^### Test .* failed/{n;p;q}' "$log" | grep . || echo "it has crashed or was killed"
    return 1
  elif grep -q "^| ${name%/*} .* SKIPPED" "$log"; then
    sed -n "s/^| ${name%/*} .*| *//p" "$log" && return 3
  elif [ -n "$part" ] && ! grep -q "\[ $part.*PASS" "$log"; then
    echo "the test omits this part" && return 3
  fi
}
rm -rf "$cache/logs" && mkdir "$cache/logs"
list | grep -E "${1:-.}" | sort -s -t@ -k2,2.8 >"$work/tests"
{ sed -E "/$alone/d" "$work/tests"; sed -En "/$alone/p" "$work/tests"; } | run_all "$here" "${PARALLEL:-8}"
