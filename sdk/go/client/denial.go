package client

import (
	"net/http"
	"slices"

	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/sdk/wire"
)

// In a batch's input, each step reports the result of the call before it in data.previous. Suppose that the calls are
// A, B and C, and B is denied. C then builds on A, but carries B's result, while A's result was lost with B. This file
// keeps each result with its own call.

// denialRun summarizes the consecutive steps of a session that were not accepted, since the last one that was.
type denialRun struct {
	parent   string         // head that they built on; "" if the session is not open
	previous session.Result // the result that they reported for the parent
	tier     string         // the budget tier that they chose
	hasCall  bool           // one of them is a call, so later results are not the parent's
}

// add adds a step to the run, and keeps its previous result and tier for the next step. It ignores invalid values,
// which would get all later steps rejected too.
func (d *denialRun) add(step *Payload) {
	previous := session.Result(step.Data.At("previous").String())
	if !d.hasCall && (previous == session.ResultDone || previous == session.ResultFailed) {
		d.previous = previous
	}

	tier := step.Data.At("tier").String()
	if _, valid := budget.ParseTier(tier); valid && d.tier == "" {
		d.tier = tier
	}

	d.hasCall = d.hasCall || step.IsCall()
}

// checkMisattributedResult returns a problem if a step reports the denied call's result through its target state, such
// as failed. The region would attribute that result to the earlier call at the tip.
func (d *denialRun) checkMisattributedResult(step *Payload, tip wire.Tip) *wire.Problem {
	to, _ := session.ParseState(step.Data.At("to").String())
	isResult := slices.Contains([]session.State{session.Validated, session.Committed, session.Failed}, to)
	if !d.hasCall || !isResult || tip.State != session.Computing.String() {
		return nil
	}

	return &wire.Problem{
		Status: http.StatusConflict,
		Title:  http.StatusText(http.StatusConflict),
		Code:   new(pci.RejectStateMismatch),
		Detail: "The step was not recorded, because it reports the result of a call that was not accepted.",
	}
}

// rebase returns a copy of a transition that can be signed on tip. The copy inherits the previous result and the tier
// that the denied steps carried, and loses what it reports about a denied call.
func (d *denialRun) rebase(step *Payload, tip wire.Tip) (_ *Payload, err error) {
	if step.Action != action.SessionTransition {
		return step, nil
	}

	fields := map[string]any{}

	// The saved result applies only while the call that it belongs to is still running at the tip.
	if tip.Head == d.parent && tip.State == session.Computing.String() && d.previous != session.NotReported {
		fields["previous"] = string(d.previous)
	}
	// The step that was meant to open the session was denied, so this one opens it.
	if tip.Head == "" && d.tier != "" {
		fields["tier"] = d.tier
	}

	for _, field := range step.Data.Fields() {
		isResult := field.Name == "previous" || field.Name == "observation"
		if !isResult || !d.hasCall {
			fields[field.Name] = field.Value
		}
	}

	rebased := *step
	rebased.Data, err = pci.FromGoWithin(fields, pci.Limits{BytesMax: pci.UnsignedBytesMax})
	return &rebased, err
}

// trackDenial updates a session's denial run with the final result of a step. An accepted step ends the run, and any
// other step starts or extends it. tip is the chain's current tip.
func (b *Batch) trackDenial(it *item, tip wire.Tip) {
	id := it.step.Session()
	if it.Receipt != nil && it.Receipt.Accepted() {
		delete(b.denials, id)
		return
	}

	if b.denials == nil {
		b.denials = map[string]*denialRun{}
	}
	if b.denials[id] == nil {
		b.denials[id] = &denialRun{parent: tip.Head}
	}
	b.denials[id].add(it.step)
}
