#!/usr/bin/env bash
# The quality gates for FATE, SNR and Gini. A real node decides, and the figures are those that it reports.
# usage: test/tools/gates.sh     needs jq, curl and the programs in bin/
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/bin:$PATH
corpus=$PWD/guard/testdata/corpus.jsonl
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
	bizra federation new --name gates --regions "$1" --voters 1 --out "$1" "${@:2}" >/dev/null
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
echo "FATE: $((calls - denied)) of $calls ordinary calls passed, in $checked steps; the gate is 99 %"
((calls >= 100 && checked >= calls)) || fail "too few steps reached the FATE check"
((denied * 100 <= calls)) || fail "FATE denies ordinary work"

# SNR: no entry of that work has a claimed SNR, a measured SNR or a pass rate below 0.85. low FIGURE counts such entries.
low() { metric "bizra_$1_bucket{le=\"0.8499\"}"; }
entries=$(metric bizra_snr_claimed_count)
echo "SNR: $(low snr_claimed) of $entries claims and $(low snr_measured) of $(metric bizra_snr_measured_count) measurements are below 0.85; the gate is 0"
((entries >= calls)) || fail "too few entries have an SNR"
(($(low snr_claimed) + $(low snr_measured) + $(low agent_pass_rate) == 0)) || fail "ordinary work has an SNR or a pass rate below 0.85"

# Both gates must deny bad work.
bizra keygen --out agent.key >/dev/null
bizra submit --key agent.key >receipts 2>&1 <<'END' || true
{"action":"session.open","data":{"session":"s"}}
{"action":"session.transition","data":{"session":"s","to":"active","operation":"x","meta":{"ethics_violation":true}}}
END
grep -q REJECT_FATE_VIOLATION receipts || fail "FATE did not deny a step that violates ethics: $(cat receipts)"
bizra submit --key agent.key >receipts 2>&1 <<'END' || true
{"action":"session.open","data":{"session":"noisy"}}
{"action":"session.transition","data":{"session":"noisy","via":["active"],"to":"computing","targets":{"signal":99,"noise":1},"effects":[{"does":"send","what":"data","where":"remote","origin":"outside"}]}}
END
grep -q outside-target receipts || fail "the region did not hold a step with a target from outside text: $(cat receipts)"
bizra session open enough --key agent.key --snr 0.85 >receipts 2>&1 || fail "the region denied an SNR of 0.85: $(cat receipts)"
for session in a b c d e; do # five denials take the pass rate below 0.85
	bizra session open $session --key agent.key --snr 0.8499 >receipts 2>&1 || true
	grep -q REJECT_SNR_BELOW_MIN receipts || fail "the region did not deny an SNR of 0.8499: $(cat receipts)"
done
(($(low snr_claimed) > 0 && $(low snr_measured) > 0 && $(low agent_pass_rate) > 0)) || fail "the node's metrics do not show an agent with a low SNR"

# Gini: one of five owners buys until the region denies. The coefficient stays at or below 0.35.
start gini --market-supply 1000000 --market-resource gpu=64@1
for owner in a b c d e; do
	bizra keygen --out $owner.key
	bizra agent register --operator-key gini/operators/gini.key --owner $owner --agent $owner=$owner.key
	bizra market pay $owner 1000 --operator-key gini/operators/gini.key
	bizra market buy gpu 1 --price 20 --key $owner.key --agent-id $owner
done >/dev/null
while bizra market buy gpu 1 --price 5 --key a.key --agent-id a >receipts 2>&1; do :; done
gini=$(bizra market show --json | jq .gini_ppm)
holdings=$(bizra market show --json | jq .holdings_gini_ppm)
echo "Gini: $gini millionths ($holdings of holdings) after one owner bought all that it could; the gate is 350000"
((gini <= 350000)) || fail "the market is too unequal"
grep -q REJECT_ADL_GINI_EXCEEDED receipts || fail "something else than the Gini limit stopped the owner: $(cat receipts)"
