#!/bin/sh
# Copies the rules of a version of gitleaks, with their license. The go command authenticates the download.
set -eu
module=github.com/zricethezav/gitleaks/v8@$1
go mod download "$module"
from=$(go env GOMODCACHE)/$module

mkdir -p gitleaks
install -m 644 "$from/config/gitleaks.toml" "$from/LICENSE" gitleaks/

# With these digests, a test compares the copy with upstream offline.
(
	cd "$from"
	echo "$module"
	shasum -a 256 config/gitleaks.toml LICENSE
) >gitleaks/upstream.sum
