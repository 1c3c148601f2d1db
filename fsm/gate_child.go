package fsm

import (
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
)

// What one child may cost its parent, in log time. Each region of the child has an equal share of the bytes and
// signatures, so a bad one cannot starve the others. A refused proof costs as much as an accepted one.
const (
	ChildBytesPerMinute      = 2 << 20 // of entries
	ChildSignaturesPerMinute = 6000
	ChildAdoptionsPerDay     = 64

	// adoptionSignatures is the price of an adoption: at most 33 signatures, and as much again for parsing two
	// documents.
	adoptionSignatures = 2 * ChildRegionsMax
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

// findChild is findSender for the agents and actions of children. Its refusals are cheap, and make no entry.
func (m *Machine) findChild(j *evaluation) (sender, error) {
	id := j.env.Sender.AgentID
	key := j.env.Sender.PublicKey
	region, named := strings.CutPrefix(id, ChildAgent(j.act.child.name, ""))
	if !named || !j.act.byChild() {
		return sender{}, refuse(pci.RejectRoleViolation, reasonChildrenOnly)
	}
	if _, own := m.docKeys[key]; own {
		return sender{}, refuse(pci.RejectRoleViolation, reasonChildIsParent)
	}

	c, err := m.child(j.act.child.name)
	if err != nil {
		return sender{}, err
	}

	a, found, err := m.agent(id)
	if err != nil {
		return sender{}, err
	}

	from := &childSender{record: c, region: region, unlisted: a.PublicKey != key}
	adopts := j.act.name == action.ChildAdopt

	// If the only region of a child gets new keys, nobody has the key that is listed here. So any key may bring the
	// next document of such a child. It gets an entry only if the adoption is valid.
	if !found || a.RevokedMillis != 0 || from.unlisted && (!adopts || len(c.Keys) > 1) {
		return sender{}, refuse(pci.RejectRoleViolation, ReasonChildKey)
	}
	if day := j.at.log / (minutesPerDay * minuteMillis); day != c.Day {
		c.Day = day
		c.Adoptions = 0
	}

	switch {
	case adopts && j.act.child.adoption.Version != c.Document+1:
		return sender{}, refuse(pci.RejectInvariantFailed, ReasonChildVersion)
	case adopts && c.Adoptions >= ChildAdoptionsPerDay:
		return sender{}, refuse(pci.RejectInvariantFailed, reasonChildAdoptions)
	}

	_, err = load(m.enc, m.txn, childLedgerKey(c.Name, region), &from.ledger)
	return sender{agent: a, child: from}, err
}

// charge moves UntilMillis by the time in which one of n regions earns a cost. A region can save up for one minute. It
// may send a proof from UntilMillis on, whatever its cost, and then has to wait for that much longer.
func (l *childLedger) charge(t, bytes, signatures, n int64) {
	cost := max(bytes*n*minuteMillis/ChildBytesPerMinute, signatures*n*minuteMillis/ChildSignaturesPerMinute)
	l.UntilMillis = max(l.UntilMillis, t-minuteMillis) + cost + 1 // rounds up
}

// chargeChild counts the newest entry against the share of the child's region that sent it, and saves that region's
// record.
func (m *Machine) chargeChild(j *evaluation, bytes int64) error {
	from := j.sender.child
	signatures := 1
	n := len(from.record.Keys)
	switch j.act.name {
	case action.ChildAnchor:
		signatures += federation.Quorum(n)
	case action.ChildAdopt:
		signatures += adoptionSignatures
	}

	from.ledger.charge(j.at.log, bytes, int64(signatures), int64(n))
	return save(m.enc, m.txn, childLedgerKey(from.record.Name, from.region), &from.ledger)
}
