#!/usr/bin/env bash
# Checks the models of locks, states and gossip (docs/spec/model) with Spin, and prints the result of each case.
# Fails if a result is not the expected one, or if a search is incomplete.
# usage: test/tools/model.sh [CASE...]     the default is all cases; a named case also prints its counterexample
#
# Needs spin and gcc; installs nothing. MODEL_MEMORY_MB and MODEL_CPU_SECONDS limit one search.
set -euo pipefail
cd "$(dirname "$0")/../.."
memory_mb=${MODEL_MEMORY_MB:-2048}
cpu_seconds=${MODEL_CPU_SECONDS:-300}

for program in spin gcc; do
	if ! command -v "$program" >/dev/null; then
		echo "model: $program is missing: apt-get install spin gcc libc6-dev" >&2
		exit 1
	fi
done

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

wanted=("$@")
ran=()
failed=()
breadth_first=

# search DIRECTORY DEFINE...: builds and runs the verifier of $model.
# Writes log.txt, and trace.txt if it finds a counterexample.
search() (
	cp "docs/spec/model/$model" "$1"
	cd "$1"
	shift
	touch trace.txt
	exec >log.txt 2>&1
	ulimit -t "$cpu_seconds"

	# Every step reads shared state, so partial order reduction would only cost time.
	spin -a "$@" "$model" &&
		gcc -O1 -w -DSAFETY -DNOREDUCE ${breadth_first:+-DBFS} -DMEMLIM="$memory_mb" -o pan pan.c &&
		./pan -n -w22

	if [ -f "$model.trail" ]; then
		spin -t -T "$@" "$model" | grep -E '^(v[0-9]|node|peer|event|result):' | sed '/^result/q' >trace.txt
	fi
)

# check NAME EXPECTED SETTING...
#   EXPECTED  holds              the search is complete and found nothing
#             fork               two certificates of one generation conflict
#             false-keeps        a readmission keeps entries that conflict with a certificate
#             rewrite            a certificate of the new generation does not extend keeps
#             unseen-loss        a readmission drops a certified entry whose loss too few operators accepted
#             lost-lock          a timely handover misses an earlier certificate
#             false-state        an honest region verifies a false state under keys that have not expired
#             false-certificate  such keys certify a false state
#             lost-subscription  a node does not know a subscription that it would accept
#             stale-subscription a node keeps a subscription that has ended
#             reset-loop         streams keep being reset although nothing changes
#             extra-burst        a node reads more from a peer than its byte limit allows
#             reached            the search found the state that REACH names
check() {
	local name=$1 expected=$2
	shift 2
	if [ "${#wanted[@]}" -gt 0 ] && [[ " ${wanted[*]} " != *" $name "* ]]; then
		return
	fi
	ran+=("$name")

	local dir="$work/$name" start=$SECONDS
	mkdir "$dir"
	search "$dir" "${@/#/-D}" || true

	# A search that hit a limit has no result.
	local found
	found=$(sed -n 's/^result: //p' "$dir/trace.txt")
	if grep -q 'errors: 0$' "$dir/log.txt" &&
		! grep -qE 'Search not completed|depth too small|MEMLIM|out of memory' "$dir/log.txt"; then
		found=holds
	fi

	local states memory
	states=$(sed -nE 's/ *([0-9.e+]+) states, stored.*/\1/p' "$dir/log.txt")
	memory=$(sed -nE 's/ *([0-9]+)\.[0-9]+.total actual memory usage.*/\1/p' "$dir/log.txt")
	printf '  %-24s %9s states %5s MiB %3d s  %s\n' \
		"$name" "$states" "$memory" $((SECONDS - start)) "${found:-no result}"

	if [ "$found" != "$expected" ]; then
		failed+=("$name")
		echo "    WRONG: expected $expected"
		head -n 40 "$dir/log.txt" | cut -c 1-200 | sed 's/^/    /' || true
	fi
	if [ "$found" != "$expected" ] || [ "${#wanted[@]}" -gt 0 ]; then
		sed 's/^/    /' "$dir/trace.txt"
	fi
}

# heading TEXT: names the next group of cases, unless only some cases run.
heading() {
	if [ "${#wanted[@]}" -eq 0 ]; then
		echo "$1"
	fi
}

model=locks.pml

heading "The design: every reachable state"
check one-version holds FIXED LEDGERS=7
check byzantine-voters holds FIXED LEDGERS=7 LIARS=A+B
check join holds JOIN LEDGERS=5 CHECK_HANDOVER
check join-leave holds JOIN_LEAVE CHECK_HANDOVER
check replace holds REPLACE LEDGERS=5 CHECK_HANDOVER
check replace-twice holds REPLACE_TWICE CHECK_HANDOVER
check replace-rotate holds REPLACE_ROTATE CHECK_HANDOVER
check sole-origin holds SOLE_ORIGIN CHECK_HANDOVER
check voter-then-origin holds JOIN_LEAVE LIARS=C ORIGIN_TURNS=3 CHECK_HANDOVER
check readmit holds READMISSION LEDGERS=7
check readmit-join holds READMIT_JOIN CHECK_HANDOVER
check join-leave-readmit holds JOIN_LEAVE_READMIT CHECK_HANDOVER
check confirm-uncertified holds JOIN_LEAVE CONFIRM_UNCERTIFIED=A
check confirm-readmitted holds READMISSION LEDGERS=5 CONFIRM_UNCERTIFIED=A+B+C

heading "Earlier rules: each must fail"
check any-certificate fork SOLE_ORIGIN LEDGERS=6 ANY_CERTIFICATE
check remembered-votes rewrite READMISSION LEDGERS=5 REMEMBERED_VOTES
check uncompared-keeps false-keeps READMISSION UNCOMPARED_KEEPS
check few-complete fork JOIN_LEAVE FEW_COMPLETE
check replaced-keys fork REPLACE_TWICE FEW_COMPLETE
check no-own-report fork SOLE_ORIGIN NO_OWN_REPORT

heading "One rule or assumption removed: each must fail"
check two-byzantine fork FIXED LIARS=O+A
check small-quorum fork FIXED SMALL_QUORUM
check sign-before-commit fork FIXED SIGN_BEFORE_COMMIT
check no-consistency-proof fork FIXED LEDGERS=6 NO_CONSISTENCY_PROOF
check no-reports fork JOIN_LEAVE NO_REPORTS
check few-reports fork JOIN_LEAVE FEW_REPORTS
check few-reports-join lost-lock JOIN FEW_REPORTS CHECK_HANDOVER
check early-reports fork JOIN_LEAVE EARLY_REPORTS
check no-completeness fork JOIN_LEAVE NO_COMPLETENESS
check few-earlier fork JOIN_LEAVE FEW_EARLIER
check any-earlier fork REPLACE_ROTATE ANY_EARLIER
check uncompared-reports fork JOIN_LEAVE UNCOMPARED_REPORTS
check no-keeps-proof false-keeps READMISSION NO_KEEPS_PROOF
check no-freeze false-keeps READMISSION NO_FREEZE
check prepare-while-pending false-keeps JOIN_LEAVE_READMIT PREPARE_WHILE_PENDING
check confirm-smaller fork FIXED LEDGERS=5 CONFIRM_SMALLER
check confirm-too-early fork JOIN_LEAVE CONFIRM_UNCERTIFIED=A IGNORE_EARLIER_VERSIONS

heading "What the model must be able to do"
check sole-origin-certifies reached SOLE_ORIGIN REACH=REACH_CERTIFIED
check readmitted-certifies reached JOIN_LEAVE_READMIT REACH=REACH_CERTIFIED
check away-catches-up reached JOIN_LEAVE REACH=REACH_AWAY
check earlier-handover reached JOIN_LEAVE REACH=REACH_EARLIER
check late-handover reached SOLE_ORIGIN REACH=REACH_LATE
check confirm-leaves-fork reached FIXED REACH=REACH_CONFIRMED
check readmit-drops-tail reached READMISSION LEDGERS=5 REACH=REACH_DROPPED

heading "Approvals of a readmission"
check approval-limit holds READMISSION LEDGERS=5 APPROVALS=1
check approval-limit-drops reached READMISSION LEDGERS=5 APPROVALS=1 REACH=REACH_DROPPED
check approval-unbound unseen-loss READMISSION LEDGERS=5 APPROVALS=1 NO_LIMIT NO_WITHDRAWAL INSTANT_APPROVAL
check freeze-after-prompt unseen-loss READMISSION LEDGERS=5 APPROVALS=1 FREEZE_ON_APPROVAL NO_WITHDRAWAL
check freeze-withdrawn unseen-loss READMISSION LEDGERS=5 APPROVALS=1 FREEZE_ON_APPROVAL INSTANT_APPROVAL
check two-regions-saw-it unseen-loss READMISSION LEDGERS=5 APPROVALS=2

model=states.pml

heading "Imported states: the design"
check states-rotate holds KEY_SETS=4
check states-join-leave holds JOIN_LEAVE KEY_SETS=4

heading "Imported states: each must fail"
check states-old-rules false-certificate TRUST_SURVIVES NO_DOCUMENT OLD_SIGNATURES ONLY_CERTIFICATES
check trust-survives false-state TRUST_SURVIVES
check old-signatures false-state OLD_SIGNATURES
check few-previous false-state FEW_PREVIOUS
check any-previous false-state ANY_PREVIOUS
check voucher-no-document false-state NO_DOCUMENT
check voucher-no-digest false-state NO_DIGEST
check no-linearizable-read false-state NO_READ
check covers-earlier false-state COVERS_EARLIER
check forged-verification false-state FORGED_VERIFICATION

heading "Imported states: progress and its limits"
check imported-certifies reached SILENT_FROM=2 REACH=REACH_CERTIFIED
check previous-is-needed holds SILENT_FROM=2 REACH=REACH_CERTIFIED NO_PREVIOUS
check away-and-silent reached SILENT_FROM=3 REACH=REACH_UNPROVEN NO_LOSS

model=gossip.pml
breadth_first=yes # depth first, its counterexamples would have thousands of steps

heading "Gossip: the design"
check gossip-admission holds ADMISSION
check gossip-limits holds LIMITS
check gossip-unsubscribes holds UNSUBSCRIBES
check gossip-flood holds FLOOD
check gossip-combined holds ADMISSION LIMITS UNSUBSCRIBES CHANGES=3
check gossip-resubscribes reached LIMITS REACH

heading "Gossip: each must fail"
check forget-muted lost-subscription LIMITS FORGET_MUTED
check forget-table-full lost-subscription LIMITS FORGET_TABLE_FULL
check forget-above-rate lost-subscription LIMITS FORGET_ABOVE_RATE
check forget-forbidden lost-subscription ADMISSION FORGET_FORBIDDEN
check forget-unsubscribe stale-subscription LIMITS UNSUBSCRIBES FORGET_UNSUBSCRIBE
check no-retry lost-subscription ADMISSION NO_RETRY
check no-resend lost-subscription NO_RESEND
check no-replace-wait lost-subscription NO_REPLACE_WAIT
check reset-while-muted reset-loop LIMITS RESET_WHILE_MUTED
check reset-while-full reset-loop LIMITS RESET_WHILE_FULL
check limit-per-stream extra-burst FLOOD LIMIT_PER_STREAM
check untracked-per-stream extra-burst FLOOD UNTRACKED_PER_STREAM

for name in "$@"; do
	if [[ " ${ran[*]:-} " != *" $name "* ]]; then
		echo "model: there is no case named $name; docs/spec/model/README.md lists the cases" >&2
		exit 1
	fi
done
if [ "${#failed[@]}" -gt 0 ]; then
	echo "model: ${#failed[@]} of ${#ran[@]} cases did not end as expected: ${failed[*]}" >&2
	exit 1
fi
echo "model: all ${#ran[@]} cases ended as expected"
