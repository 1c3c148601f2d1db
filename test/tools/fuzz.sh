#!/usr/bin/env bash
# Runs every fuzz target of the programs, one after the other.
# usage: test/tools/fuzz.sh TIME [FOLDER…]
#   TIME    per target, as go test -fuzztime takes it: 20s, 500x
#   FOLDER  run only the targets in and below it, such as fsm or guard/secret
# With FUZZ_TURN=N, it runs only the Nth group of five targets of the main module, and starts over after the last.
#
# If a target fails, go test writes the input into testdata/fuzz of its package.
# Commit it with the fix, so that `go test` repeats it.
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
export BIZRA_E2E=1
fuzztime=${1:?usage: test/tools/fuzz.sh TIME [FOLDER…]}
shift
[ $# -gt 0 ] || set -- .
# Coverage guidance needs every package to be compiled again. For a run of a few seconds, that is not worth the time.
guided=(-fuzz=.)
[[ $fuzztime =~ ^[1-5]s$ ]] && guided=()
modules=(. storage/lake)
if [ -n "${FUZZ_TURN:-}" ]; then
	guided=(-gcflags=-d=libfuzzer) # instruments only the package under test
	modules=(.)
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
log=$work/log
found=$("$GO" env GOCACHE)/fuzz # where go test -fuzz keeps what it found too

# run_engine PACKAGE DIRECTORY NAME TIME fuzzes one target of the package's test program.
# The engine minimizes every input that covers new code. With seconds for each, a short run would do little else.
run_engine() {
	(cd "$2" && "$work/test" -test.run '^$' -test.fuzz "^$3\$" -test.fuzztime "$4" -test.fuzzminimizetime 20x \
		-test.fuzzcachedir "$found/$1") 2>&1 | tee "$log"
}

# run_target PACKAGE DIRECTORY NAME fuzzes one target, and ensures that it gets new inputs.
run_target() {
	run_engine "$@" "$fuzztime" || return
	if grep -q 'execs: ' "$log"; then
		return 0
	fi

	# The seed corpus used up the time, which the engine reports as a pass. The count of inputs includes the seeds.
	local seeds
	seeds=$(sed -nE 's|.*: 0/([0-9]+) completed.*|\1|p' "$log" | head -n 1)
	echo "fuzz: only seeds ran in $fuzztime; running again with $seeds new inputs"
	run_engine "$@" "$((2 * seeds))x"
}

# is_below DIRECTORY FOLDER… reports whether one of the folders contains the directory.
is_below() {
	local folder
	for folder in "${@:2}"; do
		[[ $1/ != "$(cd "$folder" && pwd)"/* ]] || return 0
	done
	return 1
}

for folder in "$@"; do
	[ -d "$folder" ] || { echo "fuzz: there is no folder $folder" >&2; exit 2; }
done

targets=()
while IFS=$'\t' read -r package dir; do
	[ -n "$dir" ] || continue
	is_below "$dir" "$@" || continue
	for name in $(sed -nE 's/^func (Fuzz[A-Za-z0-9_]*)\(.*/\1/p' "$dir"/*_test.go | LC_ALL=C sort -u); do
		targets+=("$package $name $dir")
	done
done < <(for module in "${modules[@]}"; do "$GO" list -C "$module" -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{"\t"}}{{.Dir}}{{end}}' ./...; done)

if [ -n "${FUZZ_TURN:-}" ] && [ "${#targets[@]}" -gt 5 ]; then
	echo "fuzz: FUZZ_TURN=$FUZZ_TURN chooses five of ${#targets[@]} targets"
	first=$((FUZZ_TURN * 5 % ${#targets[@]}))
	twice=("${targets[@]}" "${targets[@]}")
	targets=("${twice[@]:first:5}")
fi

passed=0
failed=()
compiled=
for target in "${targets[@]}"; do
	read -r package name dir <<<"$target"
	if [ "$package" != "$compiled" ]; then
		"$GO" test -C "$dir" -vet off -c "${guided[@]}" -o "$work/test" .
		compiled=$package
	fi

	echo "fuzz $package $name ($fuzztime)"
	if run_target "$package" "$dir" "$name"; then
		passed=$((passed + 1))
		continue
	fi

	# The engine sometimes reports its own deadline at the end of a run as a failure
	# (go.dev/issue/75804). Only that failure is retried, and only once.
	if grep -q 'context deadline exceeded' "$log" && ! grep -q 'Failing input written' "$log" &&
		run_target "$package" "$dir" "$name"; then
		passed=$((passed + 1))
		continue
	fi
	failed+=("$package $name")
done

echo "fuzz: $passed targets passed, ${#failed[@]} failed"
if [ "${#failed[@]}" -gt 0 ]; then
	printf '  %s\n' "${failed[@]}"
	exit 1
fi
if [ "$passed" -eq 0 ]; then
	echo "fuzz: no target was found, so nothing was shown" >&2
	exit 1
fi
