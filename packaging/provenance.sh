#!/usr/bin/env bash
# Prints the provenance of a release that is built from this checkout, as a predicate of SLSA 1 (https://slsa.dev/provenance/v1).
# REPOSITORY is the URL of the source. In GitHub Actions, the workflow is named as the builder.
#   packaging/provenance.sh VERSION ARCH…
set -euo pipefail
cd "$(dirname "$0")"
version=${1:?VERSION} arches=("${2:?ARCH}" "${@:3}")

# A source archive has no commit.
commit=$(git rev-parse --verify --quiet HEAD 2> /dev/null || true)
modified=true
if [ -n "$commit" ] && [ -z "$(git status --porcelain)" ]; then modified=false; fi

builder=urn:weir:builder:local run=
if [ -n "${GITHUB_WORKFLOW_REF:-}" ]; then
  builder=$GITHUB_SERVER_URL/$GITHUB_WORKFLOW_REF
  run=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID/attempts/$GITHUB_RUN_ATTEMPT
fi

jq -n --arg version "$version" --arg uri "${REPOSITORY:+git+$REPOSITORY}" --arg commit "$commit" --argjson modified $modified \
  --arg builder "$builder" --arg run "$run" '{
    buildDefinition: {
      buildType: "urn:weir:make-dist:v1",
      externalParameters: {$version, architectures: $ARGS.positional, uncommittedChanges: $modified},
      resolvedDependencies: [select($commit != "") | {$uri, digest: {gitCommit: $commit}}]
    },
    runDetails: {builder: {id: $builder}, metadata: {invocationId: $run}}
  } | del(.. | select(. == ""))' --args "${arches[@]}"
