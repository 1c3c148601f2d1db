#!/usr/bin/env bash
# Builds bin/bizra-sim-repeatable, for which the same seed gives the same run. `make build-repeatable` calls it.
# It compiles changed copies of some files of Go through `go build -overlay`. The installed Go stays as it is.
# Never ship the result: its random numbers are predictable, and it frees no memory.
set -euo pipefail
cd "$(dirname "$0")/../.."
GO=${GO:-go}
work=$PWD/bin/_repeatable # the underscore hides these Go files from ./...
copies=$work/src

rm -rf "$work"
trap 'rm -rf "$work"' EXIT
mkdir -p "$copies"/{runtime,internal/runtime/maps,crypto/internal/sysrand}
cp scripts/repeatable/runtime.go.txt "$copies/runtime/repeatable.go"
cp scripts/repeatable/maps.go.txt "$copies/internal/runtime/maps/repeatable.go"

# Go refuses an overlay for paths in the module cache, where it keeps a downloaded toolchain. A link has another path.
ln -s "$("$GO" env GOROOT)" "$work/go"
export GOROOT=$work/go

# change FILE PATTERN REPLACEMENT edits the copy of a file. & stands for the matched text.
change() {
	local copy=$copies/$1
	[ -e "$copy" ] || cat "$GOROOT/src/$1" >"$copy"

	if ! grep -q "$2" "$copy"; then
		echo "$1 of this version of Go has no line like '$2'. Use the version in go.mod, or adapt $0." >&2
		exit 1
	fi

	sed "s|$2|$3|" "$copy" >"$work/edited"
	mv "$work/edited" "$copy"
}

# begin FILE FUNCTION CODE inserts code at the start of a function.
begin() { change "$1" "^func $2(.*{\$" "& $3;"; }

# There is one processor, and the goroutines of the bubble have a queue of their own.
change runtime/proc.go 'gogetenv("GOMAXPROCS")' '"1"'
begin runtime/proc.go runqput 'if gp.bubble != nil { repeatableReady(gp, next); return }'
begin runtime/proc.go globrunqput 'if gp.bubble != nil { repeatableReady(gp, false); return }'
begin runtime/proc.go runqempty 'if !repeatable.runnable.empty() { return false }'
change runtime/proc.go '// Poll network\.$' 'if gp := repeatable.runnable.pop(); gp != nil { return gp, false, false }'

# Real time decides nothing. Once the bubble exists, no goroutine loses the processor, not even in a system call.
# A mutex does not notice how long a goroutine has waited for it.
begin runtime/proc.go retake 'if bubbleGen.Load() > 0 { return 0 }'
begin runtime/sema.go internal_sync_nanotime 'return 1'

# The garbage collector never runs. It would stop goroutines, empty pools and clear weak pointers at varying moments.
begin runtime/mgc.go GC 'return'
begin runtime/mgc.go gcStart 'return'

# One generator serves the bubble: math/rand, crypto/rand, maps, select, and timers that expire together.
begin runtime/proc.go main 'repeatableInit()'
change runtime/rand.go 'globalRand.state.Init(\*seed)' 'clear(seed[:]); &'
begin runtime/rand.go rand 'if getg().bubble != nil { return repeatableRand() }'
change runtime/select.go 'cheaprandn(' 'randn('
change runtime/time.go 't.rand = cheaprand()' 't.rand = uint32(repeatableRand())'
change crypto/internal/sysrand/rand.go '^import ($' '& "math/rand/v2"'
begin crypto/internal/sysrand/rand.go Read 'for i := range b { b[i] = byte(rand.Uint32()) }; return'

# A select starts its timers in the order in which it locks their channels. That is by age here, and not by address.
change runtime/chan.go '^	lock mutex$' '&; serial uintptr'
change runtime/chan.go 'c.elemtype = elem$' '&; c.serial = repeatable.channels.Add(1)'
begin runtime/select.go '(c \*hchan) sortkey' 'return c.serial'

# The order of a map depends neither on addresses nor on the thread that made it before the bubble began.
# Keys with the same hash must fit into one table, so tables get the largest size that Go's code allows.
begin runtime/rand.go maps_rand 'if getg().bubble == nil { return 0 }'
for file in map table table_debug runtime; do
	change "internal/runtime/maps/$file.go" 'typ\.Hasher(' 'hashWithoutAddresses(typ.Key, '
done
for file in runtime_fast32 runtime_fast64 runtime_faststr; do
	change "internal/runtime/maps/$file.go" 'hash = memHash.*' \
		'hash = hashWithoutAddresses(typ.Key, abi.NoEscape(unsafe.Pointer(\&key)), m.seed)'
done
change internal/runtime/maps/table.go 'maxTableCapacity = 1024' 'maxTableCapacity = 8192'
begin internal/runtime/maps/table.go '(t \*table) split' 't.checkSplit()'

replacements=$(find "$copies" -name '*.go' | while read -r copy; do
	printf '"%s": "%s",' "$GOROOT/src${copy#"$copies"}" "$copy"
done)
echo "{\"Replace\": {${replacements%,}}}" >"$work/overlay.json"

echo "Building bin/bizra-sim-repeatable. The first build compiles every package again, which takes minutes."
"$GOROOT/bin/go" build -overlay "$work/overlay.json" -ldflags '-s -w' -o bin/bizra-sim-repeatable ./cmd/bizra-sim
