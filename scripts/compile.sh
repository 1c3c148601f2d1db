#!/usr/bin/env bash
# Runs `go build` with progress output. On its own, Go prints either nothing for minutes or a thousand lines.
# usage: [MODULE=storage/lake] [NEWS=FIRST_LINE] scripts/compile.sh [BUILD_FLAG…] PACKAGE…
set -euo pipefail

news="Compiling. The first build takes a few minutes (about 1,000 packages); later builds take seconds."
[ -z "${MODULE:-}" ] || news="Compiling $MODULE. The first build takes a few minutes (several hundred more packages)."

"${GO:-go}" build -C "${MODULE:-.}" -v "$@" 2>&1 | {
	modules=0 packages=0
	while IFS= read -r line; do
		if [[ $line == "go: downloading "* ]]; then
			((modules++ > 0)) || echo "Downloading dependencies."
		elif [[ $line =~ ^[[:alnum:]./_~-]+$ ]]; then
			((packages++ > 0)) || echo "${NEWS:-$news}"
			((packages % 100 > 0)) || echo "  $packages packages after $SECONDS s"
		else
			echo "$line" >&2
		fi
	done
}
