#!/usr/bin/env bash
# Signs and verifies a small release with the commands of the manual, a new key and a local registry.
# It runs in a network namespace that has only loopback, so it fails if signing with a key depends on any other host.
set -euo pipefail
[ "${1:-}" = --isolated ] || exec unshare --map-root-user --net "$0" --isolated

# Helm 3 uses no TLS with 127.0.0.1, so the loopback interface gets an address that is reserved for examples.
address=192.0.2.1:5000
ip link set lo up
ip address add "${address%:*}" dev lo
export NO_PROXY=${address%:*} no_proxy=${address%:*}

here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=packaging/assertions.sh
. "$here/assertions.sh"
commit=$(git -C "$here" rev-parse HEAD)
work=$(mktemp -d) server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$work"' EXIT
cd "$work"
export GIT_CONFIG_GLOBAL=${GIT_CONFIG_GLOBAL:-$HOME/.gitconfig} # it may declare the checkout a safe directory
export HOME=$work SSL_CERT_FILE=$work/registry.crt COSIGN_PASSWORD=test REGISTRY=$address/team VERSION=1.2.3
export REPOSITORY=https://git.test/team/weir
unset GITHUB_WORKFLOW_REF

start_registry() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=registry \
    -addext "subjectAltName=IP:${address%:*}" -keyout registry.key -out registry.crt 2> /dev/null
  jq -n --arg addr $address '{version: "0.1", storage: {inmemory: {}},
    http: {$addr, tls: {certificate: "registry.crt", key: "registry.key"}}}' > registry.yaml
  docker-registry serve registry.yaml > registry.log 2>&1 &
  server=$!

  curl --silent --fail --cacert registry.crt --retry 60 --retry-delay 1 --retry-connrefused \
    "https://$address/v2/" > /dev/null || fail "the registry did not start: $(cat registry.log)"
}

write_release() { # CONTENT
  mkdir -p root
  echo "$1" > root/weir
  "$here/archive.sh" amd64=root,arm64=root weir:$VERSION weir-$VERSION-image.tar 1:1 /weir
  helm package "$here/../charts/weir" --version $VERSION --app-version "$1" > /dev/null
  "$here/provenance.sh" $VERSION amd64 arm64 > weir-$VERSION.provenance.json
  cp "$here/push.sh" .
}

verify() { # KEY REFERENCE
  cosign verify --key "$1" --insecure-ignore-tlog "$REGISTRY/$2"
}

the_commands_of_the_manual_sign_and_verify_the_image_and_the_chart() {
  local commands
  commands=$(awk '/^```/ { inside = /sh$/; next } inside' "$here/../docs/operations/signatures.md")
  bash -euo pipefail -c "$commands" > printed 2> said || fail "$(cat said)"

  expect "attested commits" "$(grep -c "\"gitCommit\": \"$commit\"" printed)" 2
}

the_image_of_each_architecture_is_signed() {
  local digests
  digests=$(skopeo inspect --raw "docker://$REGISTRY/weir:$VERSION" | jq -er '.manifests[].digest')
  for digest in $digests; do
    verify weir-release.pub "weir@$digest" > said 2>&1 || fail "$(cat said)"
  done
}

another_key_verifies_nothing() {
  cosign generate-key-pair --output-key-prefix other 2> /dev/null
  for name in weir charts/weir; do
    refuses "no matching" verify other.pub $name:$VERSION
  done
}

a_tag_with_new_content_has_no_signature() {
  write_release second
  ./push.sh $REGISTRY > said 2>&1 || fail "$(cat said)"

  for name in weir charts/weir; do
    refuses "no signatures found" verify weir-release.pub $name:$VERSION
  done
}

a_release_that_cannot_be_signed_is_not_pushed() {
  refuses "needs a key" ./push.sh $address/other --sign-key
  refuses "cannot use the key" ./push.sh $address/other --sign-key missing.key
  COSIGN_PASSWORD=wrong refuses "cannot use the key" ./push.sh $address/other --sign-key other.key
  rm weir-$VERSION.provenance.json
  refuses "run make dist" ./push.sh $address/other --sign-key other.key

  refuses "manifest unknown" skopeo inspect --raw docker://$address/other/weir:$VERSION
}

the_provenance_names_the_workflow_and_admits_uncommitted_changes() {
  local changes=.buildDefinition.externalParameters.uncommittedChanges
  git init --quiet source
  cp "$here/provenance.sh" source
  git -C source add .
  expect "changes before the commit" "$(source/provenance.sh 1 amd64 | jq $changes)" true

  git -C source -c user.name=test -c user.email=test@git.test commit --quiet --no-gpg-sign --message first
  GITHUB_SERVER_URL=https://git.test GITHUB_WORKFLOW_REF=team/weir/ci.yml@v1 GITHUB_REPOSITORY=team/weir GITHUB_RUN_ID=7 \
    GITHUB_RUN_ATTEMPT=1 source/provenance.sh 1 amd64 > printed
  expect builder "$(jq -r .runDetails.builder.id printed)" https://git.test/team/weir/ci.yml@v1
  expect "changes after the commit" "$(jq $changes printed)" false

  touch source/new
  expect "changes with a new file" "$(source/provenance.sh 1 amd64 | jq $changes)" true
}

start_registry
write_release first
# Each test continues with the registry and the files of the one before it.
for test in the_commands_of_the_manual_sign_and_verify_the_image_and_the_chart the_image_of_each_architecture_is_signed \
  another_key_verifies_nothing a_tag_with_new_content_has_no_signature a_release_that_cannot_be_signed_is_not_pushed \
  the_provenance_names_the_workflow_and_admits_uncommitted_changes; do
  $test
  echo "passed: $test"
done
