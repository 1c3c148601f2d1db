package sim

import (
	"context"
	"fmt"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/invariant"
	"github.com/bizra/bizra/sim/internal/world"
)

// attestationStatus returns the attestation status of a running voter.
func attestationStatus(n *world.Node) attest.MachineStatus {
	up := n.Running()
	if up == nil {
		return attest.MachineStatus{}
	}
	return up.AttestStatus()
}

// isAttested reports whether a certificate covers the entry at an index. The certificate may be known to a single node.
func (w *testbed) isAttested(region string, index int64) bool {
	return w.Auditor.Certified(region) > index
}

// enableMarkets can be used as [world.Config.Change]. It gives every region a market. Operators then have to register the agents.
func enableMarkets(d *federation.Document) {
	d.Constitution.Limits.OpenRegistration = false
	fsmtest.Market(d)
}

// submitToFirstVoter submits a proof to a region's first voter, which must accept it.
func (w *testbed) submitToFirstVoter(ctx context.Context, region string, proof *pci.Envelope) error {
	if err := world.Refusal(w.Voters(region)[0].Submit(ctx, proof.Canonical())); err != nil {
		return fmt.Errorf("submit %s to %s: %w", proof.Payload.Action, region, err)
	}
	return nil
}

// findAlarm returns an alarm that one region has raised about another, or nil.
func (w *testbed) findAlarm(kind attest.AlarmKind, by, about string) *invariant.Alarm {
	for _, alarm := range w.Auditor.Raised() {
		if alarm.Kind == kind && alarm.By == by && alarm.About == about {
			return &alarm
		}
	}
	return nil
}

// countChecks returns how often the auditor has checked an invariant.
func (w *testbed) countChecks(name string) int {
	for _, i := range w.Auditor.Invariants() {
		if i.Name() == name {
			return i.Checks()
		}
	}
	return 0
}
