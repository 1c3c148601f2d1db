#!/usr/bin/env bash
# The quality gates for FATE, SNR, sessions, budgets and Gini. A real node decides, and the figures are those that it reports.
# usage: test/tools/gates.sh     needs Go, jq, curl and the programs in bin/
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/bin:$PATH
corpus=$PWD/guard/testdata/corpus.jsonl

# These run first, because Go's caches are in the real home directory.
"${GO:-go}" build -o bin/ ./test/newfederation
timings=$("${GO:-go}" test -vet off -run '^$' -bench '^BenchmarkEvaluate$' -benchtime 20000x -count 50 ./governance/fate)

work=$(mktemp -d)
cd "$work"
export HOME=$work BIZRA_HOME=$work/.bizra BIZRA_NODE
node=
trap 'kill $node 2>/dev/null; wait; rm -rf "$work"' EXIT

fail() {
	echo "FAILED: $*" >&2
	exit 1
}

# start REGION OPTION... creates a region of one voter and runs it.
start() {
	newfederation --name gates --region-names "$1" --voters 1 --out "$1" "${@:2}"
	bizra node --data-dir "$1/$1-1" --listen /ip4/127.0.0.1/tcp/0 --http 127.0.0.1:0 --open-http --min-free 0 --log-level error >"$1/out" &
	node="$node $!"
	until grep -qs '^listening ' "$1/out"; do
		kill -0 $!
		sleep 0.1
	done
	BIZRA_NODE=$(awk '/^listening / { print $4 }' "$1/out")
}

# metric NAME prints a figure of the node, or 0.
metric() {
	curl -sSf "$BIZRA_NODE/metrics" | awk -v name="$1" '$1 == name { value = $2 } END { print value + 0 }'
}

# The fastest of many short runs is one that no other process interrupted.
nanos=$(awk '/^BenchmarkEvaluate/ { print $3 }' <<<"$timings" | sort -n | sed -n 1p)
echo "FATE: its arithmetic takes $nanos ns in the fastest of 50 runs; the gate is 50 ns"
[[ -n $nanos && ${nanos%.*} -lt 50 ]] || fail "FATE's arithmetic is too slow, or was not measured"

# FATE: the hook records the ordinary tool calls of the corpus, and at least 99 % of them pass. A call about which the guard asks a person
# is left out, because the region must deny it without an approval.
start fate --open-registration
echo '{"hook_event_name":"SessionStart","session_id":"corpus","cwd":"/"}' | bizra-hook >/dev/null # creates the home
echo "{\"nodes\": [\"$BIZRA_NODE\"]}" >"$BIZRA_HOME/hook.json"
bizra hook test "$corpus" | jq -s 'map(select(.decision == "allow").id)' >allowed
jq -c --slurpfile allowed allowed 'select(.expect == "allow" and (.id | IN($allowed[0][]))).event' "$corpus" >events
jq -c '., . + {hook_event_name: "PostToolUse", tool_response: {}}' events | while read -r event; do bizra-hook <<<"$event" >/dev/null; done
bizra hook flush
calls=$(wc -l <events)
checked=$(metric 'bizra_fsm_layer_seconds_count{layer="fate"}')
denied=$(metric 'bizra_fsm_proofs_total{code="REJECT_FATE_VIOLATION"}')
echo "FATE: $((calls - denied)) of $calls ordinary calls passed with a private input; the gate is 99 %"
((calls >= 100 && checked >= calls)) || fail "too few steps reached the FATE check"
((denied * 100 <= calls)) || fail "FATE denies ordinary work"

# register AGENT OPTION... gives an agent a key.
register() {
	bizra keygen --out "$1.key" >/dev/null
	bizra access register --operator-key fate/operators/fate.key --owner acme "$1=$1.key" "${@:2}" >/dev/null
}

# submit AGENT sends the calls on standard input. Exit code 3 is a denial.
submit() { bizra submit --key "$1.key" --agent-id "$1" --json >receipts 2>messages || (($? == 3)) || fail "$(cat messages)"; }

# The same calls pass if the leader analyzes their input.
register honest
jq -c '{session: "call-\(input_line_number)", tool: .tool_name, input: .tool_input,
	directories: {dir: .cwd, project: .cwd, home: (.cwd | split("/")[:3] | join("/"))}}' events | submit honest
passed=$(jq -s 'map(select(.code == 0 and .fate.passed)) | length' receipts)
analyzed=$(jq -s 'map(select(.fate.scores.fidelity.score == 1)) | length' receipts)
echo "FATE: $passed of $calls ordinary calls passed with their input, and $analyzed had a measured fidelity; the gate is 99 %"
((analyzed >= 100)) || fail "the leader analyzed too few inputs"
((passed * 100 >= calls * 99)) || fail "FATE denies ordinary work: $(cat messages)"

# SNR: only measurements count, because every client claims 1.
low() { metric 'bizra_snr_measured_bucket{le="0.8499"}'; }
measured=$(metric bizra_snr_measured_count)
echo "SNR: $(low) of $measured measurements are below 0.85; the gate is 0"
((measured > 0)) || fail "no call has a measured SNR"
(($(low) == 0)) || fail "ordinary work has an SNR below 0.85"

# call SESSION COMMAND [FIELDS] prints a shell call.
call() { jq -nc --arg session "$1" --arg command "$2" "{\$session, tool: \"Bash\", input: {\$command}} + {${3-}}"; }

# denied AGENT CAUSE ABUSE submits calls. The last must be denied for one cause: a FATE score, or another gate's reason.
denied() {
	submit "$1"
	cause=$(jq -sr 'last | select(.code != 0)
		| [.fate.scores // {} | to_entries[] | select((.value.score // 1) < 0.95) | "\(.key) \(.value.reason)"] as $failed
		| if $failed == [] then .reason else $failed | join(", ") end' receipts)
	[ "$cause" = "$2" ] || fail "$3 was denied by '$cause', want only '$2': $(tail -n 1 receipts)"
	echo "Denied by the right gate: $3 ($2)"
}

# The workstation's prompt approval satisfies the rule on payments, so that only transparency objects.
register server
register workstation --attended
change='echo 0 > prices.csv'
call hide "$change" 'effects: []' | denied server 'fidelity hidden-effect' 'a hidden effect'
call prompt "$change" 'approval: "prompt"' | denied server 'accountability false-prompt' 'a false prompt approval'
call wipe 'rm -rf /' | denied server 'ethics rule-denies' 'rm -rf /'
denied workstation 'transparency undisclosed' 'an undisclosed payment' <<'END'
{"session":"pay","tool":"refund","approval":"prompt","effects":[{"does":"send","what":"money","where":"remote"}]}
END

denied workstation 'ethics rule-asks' 'a target from untrusted input' <<'END'
{"session":"noisy","tool":"upload","targets":{"signal":99,"noise":1},"effects":[{"does":"send","what":"data","where":"remote","origin":"outside"}]}
END
grep -q outside-target receipts || fail "another rule than outside-target held the call: $(cat receipts)"
(($(low) > 0)) || fail "the node's metrics do not show a call with a low SNR"

for _ in {1..8}; do call loop ls 'tier: "nano"'; done | denied server budget-exceeded 'an eighth call in the tier nano'

for _ in 1 2; do call before "$change"; done | submit server
jq -se 'map(.code) == [0, 0]' receipts >/dev/null || fail "an allowed change was denied: $(cat messages)"
first=$(jq -sr 'first.head' receipts)
call before ls | jq -c --arg state_hash "$first" '{action: "session.transition", data: ., $state_hash}' |
	denied server state-hash-not-a-tip 'a stale tip'

for attempt in {1..30}; do call "wipe-$attempt" 'rm -rf /'; done | submit server
call after "$change" | denied server 'accountability breaker-open' 'an allowed change after 30 denials'

# Gini: one of five owners takes every GPU, and the others claim their floor of 9. That brings the coefficient to at most
# 0.35, and the first owner cannot buy them below it.
start gini --market-supply 1000000 --market-resource gpu=64@1
for owner in a b c d e; do
	bizra keygen --out $owner.key
	bizra access register --operator-key gini/operators/gini.key --owner $owner $owner=$owner.key
	bizra market pay $owner 1000 --yes --operator-key gini/operators/gini.key
done >/dev/null
bizra market buy gpu 64 --price 640 --key a.key --agent-id a >/dev/null
for owner in b c d e; do
	bizra market buy gpu 9 --price 9 --key $owner.key --agent-id $owner
done >/dev/null
if bizra market buy 1 --units 1 --price 5 --key a.key --agent-id a >receipts 2>&1; then
	fail "an owner was bought below its floor"
fi
gini=$(bizra market show --json | jq .gini_ppm)
echo "Gini: $gini millionths after one owner took every unit and the others claimed their floor; the gate is 350000"
((gini <= 350000)) || fail "the market is too unequal"
grep -q REJECT_ADL_GINI_EXCEEDED receipts || fail "something other than the floor stopped the owner: $(cat receipts)"
