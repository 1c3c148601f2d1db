#!/usr/bin/env bash
# Writes the files that a release contains beside the programs: manual pages, shell completions and an example configuration.
set -euo pipefail
cd "$(dirname "$0")/.."
rm -rf dist-files
mkdir -p dist-files/completions dist-files/man
# With -trimpath, this shares its compiled packages with the programs of the release.
CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=${1:?give the version}" -o dist-files/bizra ./cmd/bizra
dist-files/bizra man dist-files/man
for shell in bash zsh fish; do
	dist-files/bizra completion "$shell" >"dist-files/completions/bizra.$shell"
done
dist-files/bizra node --print-config >dist-files/node.yaml
dist-files/bizra node --check-config --config dist-files/node.yaml
rm dist-files/bizra
