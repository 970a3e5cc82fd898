# shellcheck shell=bash
# Assertions for the tests of this folder.
fail() { echo "$0: $*" >&2; exit 1; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$3', found '$2'"; } # WHAT FOUND EXPECTED
refuses() { # TEXT COMMAND…
  ! "${@:2}" > said 2>&1 || fail "${*:2} succeeded"
  grep -qF -- "$1" said || fail "${*:2} did not say '$1': $(cat said)"
}
