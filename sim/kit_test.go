package sim

import (
	"slices"

	"github.com/bizra/bizra/consensus/attest"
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
