#!/usr/bin/env bash
# Runs the tests of one tier. CONTRIBUTING.md says what belongs in which.
# usage: test/tools/test.sh unit|e2e|all [FLAG of go test…]
#        test/tools/test.sh list          prints the tier, the package and the name of each test
#
# The tests in the folder e2e are in the tier e2e. Elsewhere, a line //test:e2e or //test:all marks the test below it, or all tests of
# the file if it stands above the package clause. The other tests are unit tests. test/repo checks the marks.
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
tier=${1:?usage: test/tools/test.sh unit|e2e|all|list [FLAG…]}
shift

list() {
	"$GO" list -f '{{range .TestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}' ./... |
		sed "s|$("$GO" list -m)/|./|g" | xargs awk '
		FNR == 1 { folder = FILENAME; sub("/[^/]*$", "", folder); whole = folder == "./test/e2e" ? "e2e" : "unit"; mark = "" }
		/^\/\/test:[a-z0-9]+$/ { mark = substr($0, 8) }
		/^package / && mark { whole = mark }
		/^func (Test|Fuzz|Example)/ && !/^func TestMain\(/ { sub(/\(.*/, "", $2); print (mark ? mark : whole), folder, $2 }
		/^(package|func) / { mark = "" }'
}

tests=$(list)
# names TIERS prints a pattern that matches the marked tests of some tiers.
names() { echo "^($(awk -v tiers="^($1)\$" '$1 ~ tiers { print $3 }' <<<"$tests" | paste -s -d '|' -))\$"; }

if [ "$tier" = list ]; then
	echo "$tests"
	exit
fi
tests=$(grep -v '^e2e \./test/e2e ' <<<"$tests") # these are run apart, and not by name
packages=$(awk -v tier="$tier" '$1 == tier && !seen[$2]++ { print $2 }' <<<"$tests")
[ -n "$packages" ] || { echo "there is no test in the tier $tier" >&2; exit 1; }

# `make lint` runs vet. Here, it would analyze all dependencies, once for each way in which they are compiled.
run() { "$GO" test -vet off "$@"; }

# shellcheck disable=SC2086 # $packages is a list
case $tier in
unit)
	run $packages -skip "$(names 'e2e|all')" "$@"
	;;
e2e)
	status=0
	run ./test/e2e -skip "$(names all)" "$@" || status=$?
	run $packages -run "$(names e2e)" "$@" || status=$?
	exit $status
	;;
*)
	run $packages -run "$(names "$tier")" "$@"
	;;
esac
