package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/patterns"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// A child is another federation that anchors its certificates in this region's ledger. The region checks that a quorum
// of the child signed each one, and that each ledger of the child only grows. It does not see the child's entries.

// Limits of children. gate_child.go has those in log time.
const (
	ChildrenMax         = 1024 // of a region, without removed ones
	ChildRegionsEverMax = 64   // in all its documents together; later ones cannot anchor
)

// childRecord is the state's record of a child. It stays after a removal, so that the name is never used again.
type childRecord struct {
	_              struct{} `cbor:",toarray"`
	Name           string
	Federation     string
	Document       int64
	DocumentDigest [32]byte
	Removed        bool
	Keys           []childKeys      // from the document, so that an anchor does not have to parse it
	Adopters       []federation.Key // of a child of one region: its operators and its recovery key
	Regions        []string         // of all its documents, sorted; the first [ChildRegionsEverMax]
	WasAlone       bool             // the document before this one had one region, see [Machine.adoptChild]
	Day, Adoptions int64            // adoptions on that day of log time
}

type childKeys struct {
	_           struct{} `cbor:",toarray"`
	Region      string
	Generation  int64
	Log, Cosign [32]byte
}

// signers returns as much of the child's document as is needed to verify a certificate.
func (c *childRecord) signers() *federation.Document {
	d := &federation.Document{Name: c.Federation, Regions: make([]federation.Region, len(c.Keys))}
	for i, k := range c.Keys {
		d.Regions[i] = federation.Region{Name: k.Region, Generation: k.Generation, LogKey: k.Log, CosignKey: k.Cosign}
	}
	return d
}

// childLedger is the state's record of one region of a child. It stays when the region leaves the child.
type childLedger struct {
	_           struct{} `cbor:",toarray"`
	Last        Anchor
	UntilMillis int64 // see [childLedger.charge]
}

// Anchor is the newest checkpoint of a child's region that this region has accepted. Before the first one, only Origin
// is set.
type Anchor struct {
	_          struct{} `cbor:",toarray"`
	Origin     string   // origin line; it never changes
	Size       int64
	Root       [32]byte
	Index      int64 // of the entry in this region's ledger
	TimeMillis int64 // log time of that entry
}

func (a *parsedAction) readChild(o *pci.Object) { a.child = entry.ReadChildAction(a.name, o) }

func (m *Machine) registerChild(eval *evaluation) error {
	c := &childRecord{Name: eval.act.child.Name}
	taken, err := kv.Has(m.scratch, stateChild.Key(c.Name))
	if err != nil {
		return err
	}
	if taken {
		return module.Deny(pci.RejectInvariantFailed, reasonChildExists)
	}

	doc, err := eval.act.child.Adoption.Parse()
	if err != nil {
		return module.UnrecordedError{Reject: pci.Rejectf(pci.RejectSchema, "data.document: %.400s", err)}
	}

	isOther := func(r federation.Region) bool { return !m.isOwnRegion(doc.Name, r.Name, r.CosignKey) }
	if !slices.ContainsFunc(doc.Regions, isOther) {
		return module.Deny(pci.RejectInvariantFailed, reasonChildIsParent)
	}

	if err := m.countChildren(1); err != nil {
		return err
	}
	return m.putChild(c, doc, eval.at.Log)
}

// isOwnRegion reports whether a child's region is a region of this federation. A key alone does not show that, because
// a document can list any key.
func (m *Machine) isOwnRegion(federationName, region string, cosignKey federation.Key) bool {
	own, listed := m.doc.Region(region)
	return listed && federationName == m.doc.Name && cosignKey == own.CosignKey
}

func (m *Machine) countChildren(more int64) error {
	var n int64
	if _, err := kv.Load(m.scratch, stateChildren.Key(""), &n); err != nil {
		return err
	}
	n += more
	if n > ChildrenMax {
		return module.Deny(pci.RejectInvariantFailed, reasonChildrenFull)
	}
	return kv.Save(m.scratch, stateChildren.Key(""), n)
}

// child returns a child's record, or refuses an unknown or removed child.
func (m *Machine) child(name string) (*childRecord, error) {
	c := &childRecord{}
	found, err := kv.Load(m.txn, stateChild.Key(name), c)
	switch {
	case err == nil && !found:
		err = module.Deny(pci.RejectRoleViolation, ReasonChildUnknown)
	case err == nil && c.Removed:
		err = module.Deny(pci.RejectRoleViolation, ReasonChildRemoved)
	}
	return c, err
}

func (m *Machine) removeChild(eval *evaluation) error {
	c, err := m.child(eval.act.child.Name)
	if err != nil {
		return err
	}
	if err := errors.Join(m.countChildren(-1), m.setChildKeys(c, nil, eval.at.Log)); err != nil {
		return err
	}
	c.Removed = true
	m.scratch.Delete(stateChildDocument.Key(c.Name))
	return kv.Save(m.scratch, stateChild.Key(c.Name), c)
}

// adoptChild follows a child to its next document.
func (m *Machine) adoptChild(eval *evaluation) error {
	child := eval.sender.child.record
	a := &eval.act.child.Adoption

	// Anybody can send this proof, so it is refused before any document is parsed.
	if eval.sender.child.unlisted && !signedByOneOf(a, child.Adopters) {
		return module.Deny(pci.RejectQuorumFailed, ReasonChildAdoption)
	}

	text, err := m.txn.Get(stateChildDocument.Key(child.Name))
	if err != nil {
		return fmt.Errorf("read the document of child %q: %w", child.Name, err)
	}
	was, err := federation.Parse(text)
	if err != nil {
		return fmt.Errorf("child %q: %w", child.Name, err)
	}

	next, err := a.CheckStep(was, child.WasAlone)
	if err != nil {
		return module.Deny(pci.RejectQuorumFailed, ReasonChildAdoption)
	}

	child.WasAlone = len(was.Regions) == 1
	child.Adoptions++
	return m.putChild(child, next, eval.at.Log)
}

// signedByOneOf reports whether one of the keys has signed the document's digest. [entry.Adoption.CheckStep] finds
// that out too, but only after it has parsed the document, and a stranger can make that slow.
func signedByOneOf(a *entry.Adoption, keys []federation.Key) bool {
	if a.Proof == nil {
		return false
	}
	key := a.Proof.Sender.PublicKey
	digest := federation.DigestOf(a.Document)
	named, _ := a.Proof.Payload.Data.Get("digest")
	return slices.Contains(keys, key) && named.String() == hexOf(digest[:]) && a.Proof.Verify() == nil
}

// adoptersOf returns the keys that may sign the next document of a child of one region. Several regions sign together.
func adoptersOf(doc *federation.Document) []federation.Key {
	if len(doc.Regions) > 1 {
		return nil
	}

	region := &doc.Regions[0]
	keys := slices.Clone(region.Operators)
	if region.RecoveryKey != (federation.Key{}) {
		keys = append(keys, region.RecoveryKey)
	}
	return keys
}

// putChild puts a child's document in force. The parent takes versions only in order, so a refusal would end the
// anchors of all regions. Therefore it refuses nothing that [entry.FitsParent].
func (m *Machine) putChild(child *childRecord, doc *federation.Document, logTime int64) error {
	if !entry.FitsParent(doc) {
		return module.Deny(pci.RejectInvariantFailed, reasonChildTooLarge)
	}

	keys := make([]childKeys, len(doc.Regions))
	for i := range doc.Regions {
		r := &doc.Regions[i]
		keys[i] = childKeys{Region: r.Name, Generation: r.Generation, Log: r.LogKey, Cosign: r.CosignKey}

		// A region beyond the limit still counts for quorums, but gets no record and no agent.
		at, known := slices.BinarySearch(child.Regions, r.Name)
		if !known && len(child.Regions) < ChildRegionsEverMax {
			child.Regions = slices.Insert(child.Regions, at, r.Name)
			unanchored := &childLedger{Last: Anchor{Origin: doc.Origin(r.Name)}}
			if err := kv.Save(m.scratch, childLedgerKey(child.Name, r.Name), unanchored); err != nil {
				return err
			}
		}
	}

	if err := m.setChildKeys(child, keys, logTime); err != nil {
		return err
	}

	child.Federation = doc.Name
	child.Document = doc.Version
	child.DocumentDigest = doc.Digest()
	child.Adopters = adoptersOf(doc)
	m.scratch.Set(stateChildDocument.Key(child.Name), doc.Canonical())
	return kv.Save(m.scratch, stateChild.Key(child.Name), child)
}

// setChildKeys revokes the agents of a child's former keys, and registers those of its new ones.
//
// A document can list any key without proof that the child owns it. So the keys are neither reserved in the registry
// nor compared with those in use. A region that lists somebody else's key cannot sign, and loses only its own anchors.
func (m *Machine) setChildKeys(child *childRecord, keys []childKeys, logTime int64) error {
	for _, k := range child.Keys {
		if !slices.Contains(keys, k) && slices.Contains(child.Regions, k.Region) {
			patterns.DropReport(m.exec(), entry.ChildAgent(child.Name, k.Region))
			if err := m.registry.RevokeAgent(m.exec(), entry.ChildAgent(child.Name, k.Region)); err != nil {
				return err
			}
		}
	}

	for _, k := range keys {
		if slices.Contains(child.Keys, k) || !slices.Contains(child.Regions, k.Region) {
			continue
		}

		id := entry.ChildAgent(child.Name, k.Region)
		a := &registry.Agent{ID: id, PublicKey: k.Cosign, Type: pci.AgentSAT, Owner: id, RegisteredMillis: logTime}
		if err := m.registry.PutUnreserved(m.exec(), a); err != nil {
			return err
		}
	}

	child.Keys = keys
	return nil
}

// anchorChild accepts a certificate of the sender's ledger. The signatures are checked last, because they cost the
// most.
func (m *Machine) anchorChild(eval *evaluation) error {
	from := eval.sender.child
	a := &eval.act.child
	last := &from.ledger.Last
	signers := from.record.signers()
	next, err := checkpoint.ParseUnverified(a.Certificate)
	switch {
	case err != nil:
		return module.Deny(pci.RejectQuorumFailed, reasonAnchorCertificate)
	case next.Federation() != signers.Name || next.Region() != from.region:
		return module.Deny(pci.RejectRoleViolation, reasonAnchorOrigin)
	case next.Origin != last.Origin || next.Origin != signers.Origin(from.region):
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorGeneration)
	case next.Document != from.record.Document || next.DocumentDigest != from.record.DocumentDigest:
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorDocument)
	case next.Size < last.Size, next.Size == last.Size && next.Root == last.Root:
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorNotNewer)
	case !last.isExtendedBy(next, a.Proof):
		return module.Deny(pci.RejectInvariantFailed, ReasonAnchorNotExtending)
	}

	if _, err := next.CheckQuorum(a.Certificate, signers); err != nil {
		return module.Deny(pci.RejectQuorumFailed, reasonAnchorCertificate)
	}

	// [Machine.chargeChild] saves the record with this anchor.
	*last = Anchor{Origin: next.Origin, Size: next.Size, Root: next.Root, Index: m.log.Size(), TimeMillis: eval.at.Log}
	return nil
}

// isExtendedBy reports whether a consistency proof leads from the anchor to a checkpoint. The first anchor has none.
func (a *Anchor) isExtendedBy(next *checkpoint.Checkpoint, proof []merkle.Hash) bool {
	if a.Size == 0 {
		return len(proof) == 0
	}
	return merkle.CheckConsistency(proof, next.Size, next.Root, a.Size, a.Root) == nil
}

func childLedgerKey(child, region string) []byte {
	return stateChildLedger.Key(child + "/" + region)
}

// Child is a federation that is or was registered in this region.
type Child struct {
	Name           string // under which it is registered
	Federation     string // name in its document
	Document       int64  // version of the newest document that this region knows
	DocumentDigest [32]byte
	Removed        bool
	Regions        []ChildRegion // of all its documents, sorted by name
}

// ChildRegion is a region of a child, with its last anchor.
type ChildRegion struct {
	Name string
	Anchor
}

// Child returns the child with a name, even if it was removed, or [ErrNotFound].
func (v *View) Child(name string) (*Child, error) {
	r, err := kv.Get[childRecord](v.snap, stateChild.Key(name), fmt.Sprintf("child %.80q", name))
	if err != nil {
		return nil, err
	}
	c, err := v.childOf(r)
	return &c, err
}

// Children lists the children whose names come after the given one, sorted by name. It returns at most countMax and
// [PageMax].
func (v *View) Children(after string, countMax int) ([]Child, error) {
	records, err := kv.List[childRecord](v.snap, stateChild, stateChild.After(after), countMax)
	children := make([]Child, len(records))
	for i := 0; i < len(records) && err == nil; i++ {
		children[i], err = v.childOf(&records[i])
	}
	return children, err
}

func (v *View) childOf(r *childRecord) (Child, error) {
	c := Child{
		Name:           r.Name,
		Federation:     r.Federation,
		Document:       r.Document,
		DocumentDigest: r.DocumentDigest,
		Removed:        r.Removed,
	}

	for _, region := range r.Regions {
		l, err := kv.Get[childLedger](v.snap, childLedgerKey(r.Name, region), "region of a child")
		if err != nil {
			return c, err
		}
		c.Regions = append(c.Regions, ChildRegion{region, l.Last})
	}

	return c, nil
}

// IsChildKey reports whether a key is the cosign key of a child's region now.
func (v *View) IsChildKey(child, region string, key [32]byte) bool {
	a, err := v.Registry().Agent(entry.ChildAgent(child, region))
	return err == nil && a.PublicKey == key && a.RevokedMillis == 0
}
