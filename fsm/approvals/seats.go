package approvals

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
)

// The rules that hold a call define its seats, and a different person must sign for each. Seats are never stored: like
// a single approver, the signers are checked against the active rules and the registry whenever they matter.

// seatsOf returns the [effect.Seats] of a call under the named rules.
func (r reader) seatsOf(names []string) (seats []approverRequirements) {
	var holding []*effect.Rule
	for i := range r.rules {
		if r.rules[i].By != "" && slices.Contains(names, r.rules[i].Name) {
			holding = append(holding, &r.rules[i])
		}
	}

	for _, seat := range effect.Seats(holding) {
		seats = append(seats, seat)
	}
	return seats
}

// checkMayTakeSeat denies a signer who satisfies none of the seats.
func checkMayTakeSeat(signer *registry.Sender, agent *registry.Agent, seats []approverRequirements) (err error) {
	for _, seat := range seats {
		if err = checkMayApprove(signer, agent, seat); err == nil {
			break
		}
	}
	return err
}

// fillSeats seats as many signers as possible, preferring earlier ones in the list, and returns their signatures in
// that order, and the empty seats. A person has one seat, with however many keys and teams. Somebody who is in two
// teams moves to make room, so the order of signing does not matter.
func (r reader) fillSeats(
	seats []approverRequirements, agent *registry.Agent, signatures []approval,
) (seated []approval, missing []string, err error) {
	signers := make([]*registry.Sender, len(signatures))
	occupants := slices.Repeat([]int{-1}, len(seats))

	var take func(i int, tried []bool) bool
	take = func(i int, tried []bool) bool {
		for s, seat := range seats {
			if tried[s] || !r.mayStillGrant(signers[i], &signatures[i], agent, seat) {
				continue
			}
			if tried[s] = true; occupants[s] < 0 || take(occupants[s], tried) {
				occupants[s] = i
				return true
			}
		}
		return false
	}

	var people []string
	for i := range signatures {
		if signers[i], err = r.loadSigner(&signatures[i]); err != nil {
			return nil, []string{""}, err
		}
		person := effect.PersonOf(signers[i].Agent.Owner)
		if !slices.Contains(people, person) && take(i, make([]bool, len(seats))) {
			people = append(people, person)
			seated = append(seated, signatures[i])
		}
	}

	for s, seat := range seats {
		if occupants[s] < 0 {
			missing = append(missing, strings.Join(seat, " and "))
		}
	}
	return seated, missing, nil
}

// signaturesKey is that of a request's entry, so a request that replaces another starts without signatures.
func signaturesKey(request int64) []byte { return stateSignatures.Key(fmt.Sprintf("%016x", request)) }

func (r reader) loadSignatures(request int64) (signatures []approval, err error) {
	_, err = kv.Load(r.state, signaturesKey(request), &signatures)
	return signatures, err
}

// dropSignatures deletes the signatures of a request that now needs only one. Its approval can outlast them, so they
// must not count if the rules change back.
func dropSignatures(ex *module.Exec, request int64) error {
	found, err := kv.Has(ex.Tx, signaturesKey(request))
	if found {
		ex.Tx.Delete(signaturesKey(request))
	}
	return err
}

// loadUnexpiredSignatures returns the signatures of a request. They include an approval that sufficed by itself until
// the rules changed.
func (r reader) loadUnexpiredSignatures(agent *registry.Agent, call *callState, now module.Time) ([]approval, error) {
	signatures, err1 := r.loadSignatures(call.Entry)
	all, err2 := r.loadAll(agent)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	if single := all.find(call.Call); single != nil && single.Request == call.Entry && single.Spent == 0 {
		signatures = append(signatures, *single)
	}
	return slices.DeleteFunc(signatures, func(a approval) bool { return a.isExpired(now) }), nil
}

// addSignature applies an approval.grant for a request with several seats. The signature that fills the last seat
// becomes the call's approval, until the first of the signatures expires.
func addSignature(
	ex *module.Exec, from *registry.Sender, granted *approval, agent *registry.Agent, call *callState,
	seats []approverRequirements, out *outcome.Details,
) error {
	if len(seats) > effect.ApproversMax {
		return module.Deny(pci.RejectInvariantFailed, reasonSeatsTooMany)
	}
	if err := checkGrant(ex, from, granted, agent, call); err != nil {
		return err
	}

	// Without a request, a grant has no rules, and so one seat. This is a standing approval, which no team can give.
	state := readerOf(ex)
	if granted.isStanding() || call.state == requestGone {
		return module.Deny(pci.RejectInvariantFailed, reasonApprovalNotOnce)
	}

	granted.Request = call.Entry
	earlier, err := state.loadUnexpiredSignatures(agent, call, ex.Now)
	if err != nil {
		return err
	}
	before, _, err := state.fillSeats(seats, agent, earlier)
	if err != nil || slices.ContainsFunc(before, func(old approval) bool { return granted.isRetryOf(&old) }) {
		return err
	}
	seated, missing, err := state.fillSeats(seats, agent, append([]approval{*granted}, before...))
	if err != nil {
		return err
	}

	// Signing again renews a signature. Otherwise it must bring the call closer to its approval, so that nobody is told
	// that a signature counts which only displaces another.
	renews := slices.ContainsFunc(before, func(old approval) bool { return old.ApproverKey == granted.ApproverKey })
	isSeated := len(seated) > 0 && seated[0].Granted == granted.Granted
	if !isSeated || (len(missing) > 0 && len(seated) <= len(before) && !renews) {
		return module.Deny(pci.RejectInvariantFailed, reasonSeatTaken)
	}

	stored, err := state.loadAuthorized(agent)
	if err != nil {
		return err
	}
	stored.List = slices.DeleteFunc(stored.List, func(old approval) bool { return old.Call == call.Call })

	out.Ends = call.Entry
	call.ApprovedMillis = 0
	if len(missing) > 0 {
		out.Ruling = &outcome.RuleDecision{Verdict: effect.Ask, Request: call.Entry}
	} else {
		complete := *granted
		untilByLog := complete.UntilMillis + complete.AheadMillis
		for _, signature := range seated {
			complete.UntilMillis = min(complete.UntilMillis, signature.UntilMillis)
			untilByLog = min(untilByLog, signature.UntilMillis+signature.AheadMillis)
		}
		complete.AheadMillis = untilByLog - complete.UntilMillis
		call.ApprovedMillis = complete.UntilMillis
		stored.add(complete, ex.Now)
	}

	return errors.Join(
		kv.Save(ex.Tx, signaturesKey(call.Entry), seated),
		kv.Save(ex.Tx, requestKey(agent, call.Call), &call.request),
		kv.Save(ex.Tx, approvalsKey(agent), stored),
	)
}

// addOtherSigners records in the call's ruling who else has signed the approval that it uses.
func (r reader) addOtherSigners(attempt *Attempt, used *approval) error {
	seats := r.seatsOf(append(attempt.Call.ApprovalRuleNames(), used.Rules...))
	if len(seats) == 1 {
		return nil
	}

	stored, err := r.loadSignatures(used.Request)
	if err != nil {
		return err
	}
	seated, _, err := r.fillSeats(seats, &attempt.Sender.Agent, append([]approval{*used}, stored...))
	attempt.Outcome.Ruling.Also = listSignatures(seated, used.Granted)
	return err
}

// listSignatures describes signatures, oldest first, without that of the entry except.
func listSignatures(signatures []approval, except int64) (list []outcome.Signature) {
	for _, signature := range signatures {
		if signature.Granted != except {
			list = append(list, outcome.Signature{ApprovedBy: signature.ApprovedBy, Grant: signature.Granted})
		}
	}
	slices.SortFunc(list, func(a, b outcome.Signature) int { return cmp.Compare(a.Grant, b.Grant) })
	return list
}

// sweepSignatures deletes the signatures of a request once all have expired.
func sweepSignatures(ex *module.Exec, id string) error {
	return kv.DeleteIf(ex.ParentTx, stateSignatures.Key(id), func(signatures *[]approval) bool {
		return !slices.ContainsFunc(*signatures, func(a approval) bool { return !a.isExpired(ex.Now) })
	})
}
