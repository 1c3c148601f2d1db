#!/usr/bin/env bash
# Measures statement coverage: one line per package, lowest first, then the total. A statement is covered if any test runs it,
# of any package, in the test's own process or in one that the test started.
# usage: test/tools/cover.sh PERCENT_MIN TIMEOUT
# The profile stays in bin/cover.out: `go tool cover -html=bin/cover.out` shows it.
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
minimum=${1:?usage: test/tools/cover.sh PERCENT_MIN TIMEOUT}
timeout=${2:?usage: test/tools/cover.sh PERCENT_MIN TIMEOUT}

# These packages only serve tests and linters, so they do not count.
not_product='node/nodetest|fsm/store/storetest|fsm/internal/fsmrig|agent/internal/governtest|agent/hook/fakemodel|test/(e2e|clilab|detlint|faults|kit/[a-z]+)'

counters=$PWD/bin/cover
rm -rf "$counters"
mkdir -p "$counters/tests" "$counters/processes"

# Programs write their counters to GOCOVERDIR. `go test` sets it to a folder that it deletes, so -exec sets it again.
# Every package is instrumented in the same way, so each is compiled once for all tests.
passed=yes
BIZRA_E2E=1 BIZRA_NIGHTLY=1 "$GO" test -vet off ./... -timeout "$timeout" -coverpkg ./... -exec "env GOCOVERDIR=$counters/processes" \
	-args -test.gocoverdir="$counters/tests" 2>&1 | sed -u '/^\t.*coverage: 0.0%/d; s/\tcoverage: .*//' || passed=no
export LC_ALL=C # for sort and awk
"$GO" tool covdata textfmt -i "$counters/tests,$counters/processes" -o "$counters/all.out"
rm -r "$counters/tests" "$counters/processes"

module=$("$GO" list -m)
{
	echo "mode: set"
	grep -vE "^(mode:|$module/($not_product)/)" "$counters/all.out" |
		awk '{ block = $1 " " $2; hit[block] += $3 } END { for (b in hit) print b, (hit[b] > 0) }' | sort
} >bin/cover.out
rm -r "$counters"

echo
echo "statement coverage by all tests:"
awk -v module="$module/" '
NR > 1 {
	split($1, at, ":"); sub("/[^/]*$", "", at[1]); sub(module, "", at[1])
	all[at[1]] += $2; total += $2
	if ($3 > 0) { hit[at[1]] += $2; covered += $2 }
}
END {
	for (p in all) printf "  %5.1f %%  %s\n", 100 * hit[p] / all[p], p | "sort -n"
	close("sort -n")
	if (total == 0) { print "  nothing was measured"; exit 1 }
	percent = 100 * covered / total
	printf "  %5.1f %%  total (threshold %s %%)\n", percent, minimum
	exit percent + 1e-9 < minimum
}' minimum="$minimum" bin/cover.out || {
	echo "cover: below the threshold of $minimum %" >&2
	exit 1
}
if [ "$passed" = no ]; then
	echo "cover: tests failed, so the coverage may be too low" >&2
	exit 1
fi
