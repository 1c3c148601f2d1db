package children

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

// Rate limits for one child, in log time. Each region of the child has an equal share of the bytes and signatures, so a
// Byzantine one cannot starve the others. A denied proof costs as much as an accepted one.
const (
	BytesPerMinute      = 2 << 20 // of entries
	SignaturesPerMinute = 6000
	AdoptionsPerDay     = 64

	// adoptionSignatures is the price of an adoption: at most 33 signatures, and as much again for parsing two
	// documents.
	adoptionSignatures = 2 * entry.ChildRegionsMax
)

// Sender is the region of a child that has sent a proof.
type Sender struct {
	Agent registry.Agent

	child        *childRecord
	region       string
	regionRecord regionRecord

	// Unlisted is true if the proof's key is not the one in the parent's copy of the child's document. See
	// [FindSender].
	Unlisted bool
}

// FindSender returns the region of a child federation that sent a proof with a child's agent ID or a child.* action.
// Children may send only those actions, and nobody else may. Its denials are cheap, and create no ledger entry.
func FindSender(
	ex *module.Exec, agents *registry.Registry, env *pci.Envelope, act *entry.ChildAction,
) (*Sender, error) {
	id := env.Sender.AgentID
	key := env.Sender.PublicKey
	region, hasChildID := strings.CutPrefix(id, entry.ChildAgent(act.Name, ""))
	if !hasChildID || action.Of(env.Payload.Action).Senders != action.Children {
		return nil, module.Deny(pci.RejectRoleViolation, reasonChildrenOnly)
	}

	child, err := loadChild(ex, act.Name)
	if err != nil {
		return nil, err
	}
	if isOwnRegion(ex, child.Federation, region, key) {
		return nil, module.Deny(pci.RejectRoleViolation, reasonIsParent)
	}

	agent, found, err := agents.Agent(ex, id)
	if err != nil {
		return nil, err
	}

	// Unlisted means that the proof's key is not the one in the stored copy of the child's federation document.
	from := &Sender{Agent: agent, child: child, region: region, Unlisted: agent.PublicKey != key}
	adopts := env.Payload.Action == action.ChildAdopt

	// If the only region of a child gets new keys, nobody has the key that is listed here. Any key may therefore submit
	// the next document of such a child (child.adopt). It gets an entry only if the adoption is valid.
	anyKeyMaySend := adopts && len(child.Keys) <= 1
	wrongKey := from.Unlisted && !anyKeyMaySend
	if !found || agent.RevokedMillis != 0 || wrongKey {
		return nil, module.Deny(pci.RejectRoleViolation, ReasonKey)
	}

	// Adoptions of new documents are limited per day, and must come in version order.
	if day := ex.Now.LogMillis / module.DayMillis; day != child.Day {
		child.Day = day
		child.Adoptions = 0
	}

	switch {
	case adopts && act.Adoption.Version != child.Document+1:
		return nil, module.Deny(pci.RejectInvariantFailed, ReasonVersion)
	case adopts && child.Adoptions >= AdoptionsPerDay:
		return nil, module.Deny(pci.RejectInvariantFailed, reasonAdoptions)
	}

	_, err = kv.Load(ex.ParentTx, regionRecordKey(child.Name, region), &from.regionRecord)
	return from, err
}

// ThrottledUntil returns the log time until which the sender has exhausted its share of its federation's rate limits.
func (s *Sender) ThrottledUntil() int64 { return s.regionRecord.UntilMillis }

// Charge counts a ledger entry's bytes, and the signatures that its action makes this region verify, against the
// sender's share: the regions of a child federation divide its rate limits equally. It saves the region's record in
// [module.Exec.ParentTx], because a denied proof costs as much as an accepted one.
func (s *Sender) Charge(ex *module.Exec, actionName string, bytes int64) error {
	signatures := 1 // that of the proof itself
	regions := len(s.child.Keys)
	switch actionName {
	case action.ChildAnchor:
		signatures += federation.Quorum(regions) // those of the certificate
	case action.ChildAdopt:
		signatures += adoptionSignatures
	}

	s.regionRecord.charge(ex.Now.LogMillis, bytes, int64(signatures), int64(regions))
	return kv.Save(ex.ParentTx, regionRecordKey(s.child.Name, s.region), &s.regionRecord)
}

// charge is a token bucket. It advances UntilMillis by the time in which one region's share, 1/regions of the child
// federation's rate limits, earns back the cost of a proof. A region can accumulate up to one minute of credit. From
// UntilMillis on, it may send one proof of any cost, and then waits accordingly.
func (r *regionRecord) charge(logTime, bytes, signatures, regions int64) {
	cost := max(
		bytes*regions*module.MinuteMillis/BytesPerMinute,
		signatures*regions*module.MinuteMillis/SignaturesPerMinute,
	)
	r.UntilMillis = max(r.UntilMillis, logTime-module.MinuteMillis) + cost + 1 // rounds up
}
