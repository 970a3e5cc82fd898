#!/usr/bin/env bash
# Runs the end-to-end tests: on the cluster of $KUBECONFIG with the image $WEIR_IMAGE (which must exist there), or on local
# clusters that are started here and removed afterwards. `make e2e` builds everything before.
#   SUITE=NAME          runs e2e/tests/NAME.rs instead of the tests of CI, on one local cluster if it needs nodes
#   ONLY='NAME…'        runs the tests of the suite (default: kubernetes) that have one of these in their names
#   RELEASE=COMMIT      also offers the image and the chart of that commit, as $WEIR_IMAGE_RELEASED and $WEIR_CHART_RELEASED
#   PRELOAD=no          gives the nodes no image of Weir, for a suite that starts a registry
#   IP_FAMILY=IPv6      starts a cluster without IPv4
#   KUBERNETES=1.30.3   selects the version of the cluster and of kubectl
#   WEIR_E2E_TESTS=FILE names the compiled test program; then Cargo is not used
set -euo pipefail
export RUST_LIB_BACKTRACE=0 # errors say what was expected; where they were made helps nobody
root=$(cd "$(dirname "$0")/.." && pwd) begun=$SECONDS
export CARGO_MANIFEST_DIR=$root/e2e
suite=${SUITE:-kubernetes} threads=1
[ "$suite" != cluster_remedies ] || threads=6 # its tests have their own StreamClusters, and mostly wait
options=(--ignored --exact --nocapture "--test-threads=$threads")
# Each group of tests has a cluster of its own. The groups run in turn: with two clusters on two slow cores, brokers miss their
# heartbeats, and publishes time out. The suites that need no nodes run beside the first group, which begins without load.
groups=(a_cluster_from local_ an_open_cluster)
without_nodes=(chart helm monitoring dashboards schema)
if [[ " ${without_nodes[*]} " = *" $suite "* ]]; then
  groups=()
elif [ -n "${SUITE:-}${ONLY:-}" ]; then
  groups=("${ONLY:-}") without_nodes=()
fi

home=$(mktemp -d) tests=${WEIR_E2E_TESTS:-}
touch "$home"/{clusters,failures}

# CI shows only the last 20 lines.
report_failure() {
  rm -rf "$home"/{images,released} "$home"/*/{images,root-pause,etcd} "$home"/*/node-*/{containerd,kubelet,volumes} || true
  head -n 14 "$home/failures"
  echo "logs, and the list of all failures: $home"
}

end() {
  local code=$? clusters
  touch "$home/ending"
  clusters=$(< "$home/clusters")
  xargs -r kill <<< "$clusters" 2>/dev/null || true
  # They are no children of this shell, and need their files to remove their networks.
  xargs -r -I{} tail --pid={} --sleep-interval=0.1 -f /dev/null <<< "$clusters"
  wait
  if [ $code = 0 ]; then rm -rf "$home"; else report_failure; fi
  exit $code
}
trap end EXIT
trap 'exit 130' INT TERM

compile() {
  [ -z "$tests" ] || return 0
  # with CARGO_MANIFEST_DIR, Cargo would compile `ring` and all that depends on it again
  tests=$(cd "$root" && env -u CARGO_MANIFEST_DIR cargo test --offline --locked --workspace --no-run --message-format=json-render-diagnostics --test e2e |
    jq -r 'select(.profile.test and .executable) | .executable')
}

# Prints the full names of a suite's tests that contain one of the names, or of all its tests.
tests_of() { # SUITE [NAME…]
  "$tests" --ignored --list --format=terse "${@:2}" | sed -n 's/: test$//p' | grep "^$1::" ||
    { echo "no test of e2e/tests/$1.rs has '${*:2}' in its name" >&2; return 1; }
}

# Runs the tests whose names are on standard input, and records their failures.
run_tests() { # [WRAPPER]
  local log
  log=$(mktemp "$home/tests-XXXX.log")
  xargs -r "$@" "$tests" "${options[@]}" 2>&1 | tee "$log" && return
  awk -f "$root/e2e/failures.awk" "$log" >> "$home/failures"
  return 1
}

run_suite() { # SUITE [OPTION…]
  tests_of "$@" | run_tests
}

offer_release() { # COMMIT
  local programs=${WEIR_RELEASED_DIR:-}
  [ -n "$programs" ] || programs=$("$root/tests/released/build.sh" "$1")
  mkdir "$home/released"
  git -C "$root" archive "$1" | tar -x -C "$home/released"
  export WEIR_IMAGE_RELEASED=weir:released WEIR_CHART_RELEASED=$home/released/charts/weir
  WEIR_BIN_DIR=$programs "$home/released/packaging/oci.sh" $WEIR_IMAGE_RELEASED "$home/images/released.tar"
}

offer_python() { # pip reaches no registry from the cluster's network
  WEIR_E2E_PYTHON=$("$root/tests/clients/activemq/python.sh")
  export WEIR_E2E_PYTHON
}

on_own_cluster() ( # FOLDER 'NAME…'
  read -ra names <<< "$2"
  selected=$(tests_of "$suite" "${names[@]}")
  mkdir "$1"; cp -al "$home/images" "$1"
  if [[ $selected = *feature_level* ]]; then
    export WEIR_IMAGE_LOWER_LEVEL=weir:lower-level
    "$root/e2e/lower-level.sh" "$1/images/weir.tar" $WEIR_IMAGE_LOWER_LEVEL "$1/images/lower-level.tar"
  fi

  [ ! -e "$home/ending" ] || exit 1
  "$root/e2e/cluster/up.sh" "$WEIR_E2E_BIN" "$1" > "$1/up.log" 2>&1 &
  up=$!; echo $up >> "$home/clusters"
  trap 'kill $up 2>/dev/null; wait $up 2>/dev/null; sed -i "/^$up$/d" "$home/clusters"' EXIT
  until grep -qs '^up$' "$1/up.log"; do
    if ! kill -0 $up 2>/dev/null; then
      cat "$1/up.log"
      echo "FAILED to start Kubernetes: $(tail -n 1 "$1/up.log")" >> "$home/failures"
      exit 1
    fi
    sleep 0.2
  done
  echo "Kubernetes is up after $((SECONDS - begun)) s"
  KUBECONFIG=$1/kubeconfig KUBECACHEDIR=$1/kubectl-cache WEIR_E2E_HOME=$1 run_tests "$1/ns" <<< "$selected"
)

run_groups() {
  local at failed=0
  for at in "${!groups[@]}"; do
    [ ! -e "$home/ending" ] || return 1
    on_own_cluster "$home/$at" "${groups[at]}" &
    wait $! || failed=1
  done
  return $failed
}

on_given_cluster() {
  [ -z "${SUITE:-}${ONLY:-}" ] || { echo "SUITE and ONLY need the local cluster; unset KUBECONFIG"; exit 1; }
  : "${WEIR_IMAGE:?set it to the image to test, NAME:TAG, as your nodes know it}"
  compile
  for name in chart monitoring dashboards kubernetes; do run_suite "$name" --skip local_; done
}

on_local_clusters() {
  [ "$(id -u)" = 0 ] || { echo "bringing up a Kubernetes needs root; or set KUBECONFIG and WEIR_IMAGE"; exit 1; }
  local cache with_nodes failed=0 names selected
  cache=$("$root/.ci/cache-dir")/e2e
  export WEIR_E2E_BIN=$cache${KUBERNETES:+/with-$KUBERNETES} WEIR_IMAGE=weir:e2e
  export HELM=$WEIR_E2E_BIN/helm HELM4=$WEIR_E2E_BIN/helm4
  "$root/e2e/cluster/install.sh" "$cache" "$WEIR_E2E_BIN"
  compile
  read -ra names <<< "${ONLY:-}"
  if [ ${#groups[@]} = 0 ]; then
    run_suite "$suite" "${names[@]}"
    return
  fi

  selected=$(tests_of "$suite" "${names[@]}")
  if [ ${#groups[@]} != 1 ] && grep -vF "$(printf '%s\n' "${groups[@]}")" <<< "$selected"; then
    echo "no group in e2e/run.sh has these tests"
    exit 1
  fi

  mkdir "$home/images"
  [ "${PRELOAD:-}" = no ] || "$root/packaging/oci.sh" $WEIR_IMAGE "$home/images/weir.tar"
  [ -z "${RELEASE:-}" ] || offer_release "$RELEASE"
  [ "$suite" != queues ] || offer_python

  (run_groups 2>&1 | sed -u '/^test result/!s/^/[cluster] /') &
  with_nodes=$!
  for name in "${without_nodes[@]}"; do run_suite "$name" || failed=1; done
  wait $with_nodes || failed=1
  [ $failed = 0 ]
}

cd "$root/e2e"
if [ -n "${KUBECONFIG:-}" ]; then on_given_cluster; else on_local_clusters; fi
echo "end-to-end tests: $((SECONDS - begun)) s"
