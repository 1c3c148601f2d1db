package sim

import (
	"context"
	"fmt"
	"slices"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Attestation returns the attestation status of a running voter.
func (n *Node) Attestation() attest.MachineStatus {
	up := n.Running()
	if up == nil {
		return attest.MachineStatus{}
	}
	return up.AttestStatus()
}

// Alarms returns how often nodes raised an alarm about a region.
func (a *Auditor) Alarms(kind attest.AlarmKind, region string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alarms[kind][region]
}

// Attested reports whether a certificate covers the entry at an index. The certificate may be known to a single node.
func (w *World) Attested(region string, index int64) bool { return w.Auditor.Certified(region) > index }

// Regions returns the names of the regions, in the order of the document.
func (w *World) Regions() []string { return slices.Clone(w.names) }

// markets can be used as [Config.Change]. It gives every region a market. Operators then have to register the agents.
func markets(d *federation.Document) {
	d.Constitution.Limits.OpenRegistration = false
	fsmtest.Market(d)
}

// submitOwn submits a proof to a region's first voter, which must accept it.
func (w *World) submitOwn(ctx context.Context, region string, proof *pci.Envelope) error {
	if err := refusal(w.Voters(region)[0].submit(ctx, proof.Canonical())); err != nil {
		return fmt.Errorf("submit %s to %s: %w", proof.Payload.Action, region, err)
	}
	return nil
}
