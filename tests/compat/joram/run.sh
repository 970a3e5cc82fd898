#!/usr/bin/env bash
# Runs Joram's tests of JMS with Qpid JMS against Weir, or with AGAINST=activemq against ActiveMQ, and prints the outcome
# of each and the share that passes. An argument selects the reported tests by a regular expression.
# See ../../clients/README.md.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=tests/harness/harness.sh
. "$here/../../harness/harness.sh"

path=$(harness classpath "$here"):$work
javac -nowarn -cp "$path" -d "$work" "$here/Suite.java"
printf '%s\n' jms.provider.admin.class=Suite timeout=10000 | tee "$work/provider.properties" >"$work/test.properties"
serve "${AGAINST:-weir}"
java -XX:TieredStopAtLevel=1 -cp "$path" Suite 2>"$work/suite.log" | grep '^[A-Za-z]*Test\.' >"$work/outcomes"

run_one() { ! sed -n "s/^$1 //p" "$work/outcomes" | grep .; }
cut -d' ' -f1 "$work/outcomes" | grep -E "${1:-.}" | run_all "$here" 1
