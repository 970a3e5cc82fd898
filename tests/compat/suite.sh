# Functions for the scripts that run another project's tests against Weir. See README.md.
# A script sets `here` to its folder, which has the file exceptions.txt.
# shellcheck shell=bash source=tests/harness/harness.sh
. "$(dirname "${BASH_SOURCE[0]}")/../harness/harness.sh"
export here work WEIR=$WEIR_BIN_DIR/weir

# reason_for VERB NAME prints the comment above the first line `VERB PATTERN` that matches a test.
reason_for() {
  local verb rest reason=
  while read -r verb rest; do
    # shellcheck disable=SC2053
    case $verb in
    '') reason= ;;
    '#') reason+=" $rest" ;;
    "$1") [[ $2 != $rest ]] || { echo "${reason# }" && return; } ;;
    esac
  done <"$here/exceptions.txt"
  return 1
}

# Prints the outcome of a test. The script's `run_one` prints a message, and returns 0 if the test
# passes, and 3 if it does not apply.
judge() {
  local message reason status=0
  if reason=$(reason_for skip "$1"); then echo "skip $1: $reason" && return; fi
  message=$(run_one "$@") || status=$?
  reason=$(reason_for fail "$1")
  case $status,${reason:+listed} in
  0,) echo "pass $1" ;;
  0,listed) echo "UNEXPECTED $1: it passes; remove it from exceptions.txt" ;;
  3,*) echo "skip $1: $message" ;;
  *,listed) echo "fail $1: $reason" ;;
  *) echo "UNEXPECTED $1: ${message:0:300}" ;;
  esac
}

# run_all PARALLEL reads lines with the name of a test and further arguments of `run_one`. It prints
# the outcomes and the share that passes, and fails if an outcome is unexpected or no test applies.
run_all() {
  export -f reason_for judge run_one
  TMPDIR=$work xargs -r -L1 -P"$1" bash -c 'judge "$@"' - | sort | awk '
    { print; count[$1]++ }
    END {
      applicable = NR - count["skip"]
      printf "%d of %d applicable tests pass; %d fail for a listed reason, %d are unexpected; %d are skipped\n",
        count["pass"], applicable, count["fail"], count["UNEXPECTED"], count["skip"]
      exit count["UNEXPECTED"] || !applicable
    }'
}
