package fsm

import (
	"strings"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// What one child may cost its parent, in log time. Each region of the child has an equal share of the bytes and
// signatures, so a bad one cannot starve the others. A denied proof costs as much as an accepted one.
const (
	ChildBytesPerMinute      = 2 << 20 // of entries
	ChildSignaturesPerMinute = 6000
	ChildAdoptionsPerDay     = 64

	// adoptionSignatures is the price of an adoption: at most 33 signatures, and as much again for parsing two
	// documents.
	adoptionSignatures = 2 * entry.ChildRegionsMax
)

// childSender is the region of a child that has sent a proof.
type childSender struct {
	record *childRecord
	region string
	ledger childLedger
	// unlisted is true if the key is not the region's, as far as this region knows. See [Machine.findChild].
	unlisted bool
}

// byChild reports whether the action is one that children send. They send no others, and nobody else sends these.
func (a *parsedAction) byChild() bool {
	return a.senders == action.Children
}

// findChild is findSender for the agents and actions of children. Its denials are cheap, and make no entry.
func (m *Machine) findChild(eval *evaluation) (sender, error) {
	id := eval.env.Sender.AgentID
	key := eval.env.Sender.PublicKey
	region, named := strings.CutPrefix(id, entry.ChildAgent(eval.act.child.Name, ""))
	if !named || !eval.act.byChild() {
		return sender{}, module.Deny(pci.RejectRoleViolation, reasonChildrenOnly)
	}

	child, err := m.child(eval.act.child.Name)
	if err != nil {
		return sender{}, err
	}
	if m.isOwnRegion(child.Federation, region, key) {
		return sender{}, module.Deny(pci.RejectRoleViolation, reasonChildIsParent)
	}

	agent, found, err := m.registry.Agent(m.exec(), id)
	if err != nil {
		return sender{}, err
	}

	from := &childSender{record: child, region: region, unlisted: agent.PublicKey != key}
	adopts := eval.act.name == action.ChildAdopt

	// If the only region of a child gets new keys, nobody has the key that is listed here. So any key may bring the
	// next document of such a child. It gets an entry only if the adoption is valid.
	anyKeyMaySend := adopts && len(child.Keys) <= 1
	wrongKey := from.unlisted && !anyKeyMaySend
	if !found || agent.RevokedMillis != 0 || wrongKey {
		return sender{}, module.Deny(pci.RejectRoleViolation, ReasonChildKey)
	}
	if day := eval.at.Log / module.DayMillis; day != child.Day {
		child.Day = day
		child.Adoptions = 0
	}

	switch {
	case adopts && eval.act.child.Adoption.Version != child.Document+1:
		return sender{}, module.Deny(pci.RejectInvariantFailed, ReasonChildVersion)
	case adopts && child.Adoptions >= ChildAdoptionsPerDay:
		return sender{}, module.Deny(pci.RejectInvariantFailed, reasonChildAdoptions)
	}

	_, err = kv.Load(m.txn, childLedgerKey(child.Name, region), &from.ledger)
	return sender{Sender: registry.Sender{Agent: agent}, child: from}, err
}

// charge moves UntilMillis by the time in which one of n regions earns a cost. A region can save up for one minute. It
// may send a proof from UntilMillis on, whatever its cost, and then has to wait for that much longer.
func (l *childLedger) charge(logTime, bytes, signatures, n int64) {
	forBytes := bytes * n * module.MinuteMillis / ChildBytesPerMinute
	forSignatures := signatures * n * module.MinuteMillis / ChildSignaturesPerMinute
	cost := max(forBytes, forSignatures)
	l.UntilMillis = max(l.UntilMillis, logTime-module.MinuteMillis) + cost + 1 // rounds up
}

// chargeChild counts the newest entry against the share of the child's region that sent it, and saves that region's
// record.
func (m *Machine) chargeChild(eval *evaluation, bytes int64) error {
	from := eval.sender.child
	signatures := 1
	n := len(from.record.Keys)
	switch eval.act.name {
	case action.ChildAnchor:
		signatures += federation.Quorum(n)
	case action.ChildAdopt:
		signatures += adoptionSignatures
	}

	from.ledger.charge(eval.at.Log, bytes, int64(signatures), int64(n))
	return kv.Save(m.txn, childLedgerKey(from.record.Name, from.region), &from.ledger)
}
