package fsmrig

import (
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
)

// OpenAndAdvanceSession submits session.open and a transition to each of the states. It returns the last receipt.
func (r *Rig) OpenAndAdvanceSession(a *fsmtest.Sender, id string, states ...string) fsm.Receipt {
	r.T.Helper()
	rec := r.SubmitExpect(pci.Success, a.Sign("session.open", OpenData(id), ""))
	for _, s := range states {
		rec = r.SubmitExpect(pci.Success, a.Sign("session.transition", fsmtest.Transition(id, s), rec.Head))
	}
	return rec
}

// SerialSender is a [Rig] with an agent that sends records with serial numbers, each in a session of its own.
type SerialSender struct {
	*Rig
	Agent    *fsmtest.Sender
	Sessions int // number in the ID of the last session
}

// Send opens a session, and submits a step with a serial number in it. The step's receipt must have the code want.
func (sender *SerialSender) Send(want pci.Code, machine, series string, number int64, more ...any) {
	sender.T.Helper()
	sender.Sessions++
	session := fmt.Sprint("s", sender.Sessions)
	sender.Agent.NowMillis = sender.Now

	head := sender.SubmitExpect(pci.Success, sender.Agent.Sign("session.open", OpenData(session), "")).Head
	more = append(more, "serial", map[string]any{"machine": machine, "series": series, "number": number})
	step := fsmtest.Transition(session, "active", more...)
	sender.SubmitExpect(want, sender.Agent.Sign("session.transition", step, head))
}
