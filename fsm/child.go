package fsm

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
)

// A child is another federation that anchors its certificates in this region's ledger. The region checks that a quorum
// of the child signed each one, and that each ledger of the child only grows. It does not see the child's entries.

// Limits of children. gate_child.go has those in log time.
const (
	ChildrenMax           = 1024     // of a region, without removed ones
	ChildRegionsMax       = 32       // in a child's document
	ChildRegionsEverMax   = 64       // in all its documents together; later ones cannot anchor
	ChildDocumentBytesMax = 40 << 10 // the rest of an envelope has room for the signatures that adopt it
	childNoteBytesMax     = 8 << 10  // enough for a quorum of ChildRegionsMax with the longest names
	childProofHashesMax   = 64
	childAgentPrefix      = "child/"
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

// ChildAgent returns the id of the agent, of type SAT, as which a child's region signs its proofs with its cosign key.
// [View.AgentByKey] does not find it, so its tokens cannot read what the region's own agents can, such as the memories
// of teams. Use [View.IsChildKey] to check who asks.
func ChildAgent(child, region string) string { return childAgentPrefix + child + "/" + region }

// ChildAction is payload.data of the child.* actions. Its documents are not parsed yet, so that a region can check the
// sender's limit first.
type ChildAction struct {
	Name        string                  // under which the child is registered
	Adoption    Adoption                // of child.adopt; child.register has only a document
	Certificate []byte                  // of child.anchor
	Proof       []ledger.Hash           // of child.anchor: the consistency proof from the last anchor
	Patterns    []outcome.ListedPattern // of child.report
}

// RegisterChildData returns payload.data of child.register, or [ErrChildTooLarge].
func RegisterChildData(region, child string, d *federation.Document) (map[string]any, error) {
	if !FitsParent(d) {
		return nil, ErrChildTooLarge
	}
	document, err := pci.Parse(d.Canonical(), pci.Limits{})
	return map[string]any{"region": region, "child": child, "document": document}, err
}

// AdoptChildData returns payload.data of child.adopt, or [ErrChildTooLarge].
func AdoptChildData(region, child string, a *Adoption) (map[string]any, error) {
	if len(a.Document) > ChildDocumentBytesMax {
		return nil, ErrChildTooLarge
	}
	adoption, err := pci.Parse(a.AppendCanonical(nil), pci.Limits{})
	return map[string]any{"region": region, "child": child, "adoption": adoption}, err
}

// AnchorData returns payload.data of child.anchor. proof is the consistency proof from the last anchor, and empty for
// the first.
func AnchorData(region, child string, certificate []byte, proof []ledger.Hash) map[string]any {
	hashes := make([]string, len(proof))
	for i, h := range proof {
		hashes[i] = base64.StdEncoding.EncodeToString(h[:])
	}
	return map[string]any{"region": region, "child": child, "certificate": string(certificate), "proof": hashes}
}

// ReadAnchor returns the child's name and its certificate, if the entry is an accepted anchor.
func ReadAnchor(e *Entry) (child string, certificate []byte, ok bool) {
	if !e.accepted(action.ChildAnchor) {
		return "", nil, false
	}

	anchor, err := readStandalone(e.Envelope, e.Region, ReadChildAction)
	if err != nil {
		return "", nil, false
	}
	return anchor.Name, anchor.Certificate, true
}

func (a *parsedAction) readChild(o *pci.Object) { a.child = ReadChildAction(a.name, o) }

// ReadChildAction reads payload.data of the action with a name. It reports mistakes with [pci.Object.Failf].
func ReadChildAction(name string, o *pci.Object) ChildAction {
	var c ChildAction
	c.Name = o.Text("child", 63)
	if !federation.IsName(c.Name) {
		o.Failf("data.child must match [a-z0-9.-]{1,63}")
	}

	switch name {
	case action.ChildRegister:
		c.Adoption.readDocument(o)
	case action.ChildAdopt:
		c.Adoption = ReadAdoption(o.Object("adoption"))
	case action.ChildReport:
		c.Patterns = pattern.ReadList(o, "patterns")
	case action.ChildAnchor:
		c.Certificate = []byte(o.Text("certificate", childNoteBytesMax))
		for _, text := range o.Texts("proof", childProofHashesMax, 44) {
			h, ok := pci.DecodeBase64(text)
			if !ok || len(h) != len(ledger.Hash{}) {
				o.Failf("data.proof must have hashes of 32 bytes in base64")
				return c
			}
			c.Proof = append(c.Proof, ledger.Hash(h))
		}
	}
	return c
}

func (m *Machine) registerChild(eval *evaluation) error {
	c := &childRecord{Name: eval.act.child.Name}
	taken, err := has(m.scratch, stateKeyOf(stateChild, c.Name))
	if err != nil {
		return err
	}
	if taken {
		return refuse(pci.RejectInvariantFailed, reasonChildExists)
	}

	doc, err := eval.act.child.Adoption.Parse()
	if err != nil {
		return unrecorded{pci.Rejectf(pci.RejectSchema, "data.document: %.400s", err)}
	}

	isOther := func(r federation.Region) bool { return !m.isOwnRegion(doc.Name, r.Name, r.CosignKey) }
	if !slices.ContainsFunc(doc.Regions, isOther) {
		return refuse(pci.RejectInvariantFailed, reasonChildIsParent)
	}

	if err := m.countChildren(1); err != nil {
		return err
	}
	return m.putChild(c, doc, eval.at.log)
}

// isOwnRegion reports whether a child's region is a region of this federation. A key alone does not show that, because
// a document can list any key.
func (m *Machine) isOwnRegion(federationName, region string, cosignKey federation.Key) bool {
	own, listed := m.doc.Region(region)
	return listed && federationName == m.doc.Name && cosignKey == own.CosignKey
}

func (m *Machine) countChildren(more int64) error {
	var n int64
	if _, err := load(m.enc, m.scratch, stateKeyOf(stateChildren, ""), &n); err != nil {
		return err
	}
	n += more
	if n > ChildrenMax {
		return refuse(pci.RejectInvariantFailed, reasonChildrenFull)
	}
	return save(m.enc, m.scratch, stateKeyOf(stateChildren, ""), n)
}

// child returns a child's record, or refuses an unknown or removed child.
func (m *Machine) child(name string) (*childRecord, error) {
	c := &childRecord{}
	found, err := load(m.enc, m.txn, stateKeyOf(stateChild, name), c)
	switch {
	case err == nil && !found:
		err = refuse(pci.RejectRoleViolation, ReasonChildUnknown)
	case err == nil && c.Removed:
		err = refuse(pci.RejectRoleViolation, ReasonChildRemoved)
	}
	return c, err
}

func (m *Machine) removeChild(eval *evaluation) error {
	c, err := m.child(eval.act.child.Name)
	if err != nil {
		return err
	}
	if err := errors.Join(m.countChildren(-1), m.setChildKeys(c, nil, eval.at.log)); err != nil {
		return err
	}
	c.Removed = true
	m.scratch.Delete(stateKeyOf(stateChildDocument, c.Name))
	return save(m.enc, m.scratch, stateKeyOf(stateChild, c.Name), c)
}

// adoptChild follows a child to its next document.
func (m *Machine) adoptChild(eval *evaluation) error {
	child := eval.sender.child.record
	a := &eval.act.child.Adoption

	// Anybody can send this proof, so it is refused before any document is parsed.
	if eval.sender.child.unlisted && !signedByOneOf(a, child.Adopters) {
		return refuse(pci.RejectQuorumFailed, ReasonChildAdoption)
	}

	text, err := m.txn.Get(stateKeyOf(stateChildDocument, child.Name))
	if err != nil {
		return fmt.Errorf("read the document of child %q: %w", child.Name, err)
	}
	was, err := federation.Parse(text)
	if err != nil {
		return fmt.Errorf("child %q: %w", child.Name, err)
	}

	next, err := a.CheckStep(was, child.WasAlone)
	if err != nil {
		return refuse(pci.RejectQuorumFailed, ReasonChildAdoption)
	}

	child.WasAlone = len(was.Regions) == 1
	child.Adoptions++
	return m.putChild(child, next, eval.at.log)
}

// signedByOneOf reports whether one of the keys has signed the document's digest. [Adoption.CheckStep] finds
// that out too, but only after it has parsed the document, and a stranger can make that slow.
func signedByOneOf(a *Adoption, keys []federation.Key) bool {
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

// FitsParent reports whether a document is small enough for a child. A parent cannot get past a larger version, so a
// federation with a parent must not choose one.
func FitsParent(d *federation.Document) bool {
	return len(d.Canonical()) <= ChildDocumentBytesMax && len(d.Regions) <= ChildRegionsMax
}

// putChild puts a child's document in force. The parent takes versions only in order, so a refusal would end the
// anchors of all regions. Therefore it refuses nothing that [FitsParent].
func (m *Machine) putChild(child *childRecord, doc *federation.Document, logTime int64) error {
	if !FitsParent(doc) {
		return refuse(pci.RejectInvariantFailed, reasonChildTooLarge)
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
			if err := save(m.enc, m.scratch, childLedgerKey(child.Name, r.Name), unanchored); err != nil {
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
	m.scratch.Set(stateKeyOf(stateChildDocument, child.Name), doc.Canonical())
	return save(m.enc, m.scratch, stateKeyOf(stateChild, child.Name), child)
}

// setChildKeys revokes the agents of a child's former keys, and registers those of its new ones.
//
// A document can list any key without proof that the child owns it. So the keys are neither reserved under stateKey
// nor compared with those in use. A region that lists somebody else's key cannot sign, and loses only its own anchors.
func (m *Machine) setChildKeys(child *childRecord, keys []childKeys, logTime int64) error {
	for _, k := range child.Keys {
		if !slices.Contains(keys, k) && slices.Contains(child.Regions, k.Region) {
			m.scratch.Delete(stateKeyOf(stateOffer, ChildAgent(child.Name, k.Region)))
			if err := m.revokeAgent(ChildAgent(child.Name, k.Region), logTime); err != nil {
				return err
			}
		}
	}

	for _, k := range keys {
		if slices.Contains(child.Keys, k) || !slices.Contains(child.Regions, k.Region) {
			continue
		}

		id := ChildAgent(child.Name, k.Region)
		a := &Agent{ID: id, PublicKey: k.Cosign, Type: pci.AgentSAT, Owner: id, RegisteredMillis: logTime}
		m.agents.registry++
		if err := save(m.enc, m.scratch, stateKeyOf(stateAgent, id), a); err != nil {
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
	next, err := UnverifiedCheckpoint(a.Certificate)
	switch {
	case err != nil:
		return refuse(pci.RejectQuorumFailed, reasonAnchorCertificate)
	case next.Federation() != signers.Name || next.Region() != from.region:
		return refuse(pci.RejectRoleViolation, reasonAnchorOrigin)
	case next.Origin != last.Origin || next.Origin != signers.Origin(from.region):
		return refuse(pci.RejectInvariantFailed, ReasonAnchorGeneration)
	case next.Document != from.record.Document || next.DocumentDigest != from.record.DocumentDigest:
		return refuse(pci.RejectInvariantFailed, ReasonAnchorDocument)
	case next.Size < last.Size, next.Size == last.Size && next.Root == last.Root:
		return refuse(pci.RejectInvariantFailed, ReasonAnchorNotNewer)
	case !last.isExtendedBy(next, a.Proof):
		return refuse(pci.RejectInvariantFailed, ReasonAnchorNotExtending)
	}

	if _, err := next.CheckQuorum(a.Certificate, signers); err != nil {
		return refuse(pci.RejectQuorumFailed, reasonAnchorCertificate)
	}

	// [Machine.chargeChild] saves the record with this anchor.
	*last = Anchor{Origin: next.Origin, Size: next.Size, Root: next.Root, Index: m.log.Size(), TimeMillis: eval.at.log}
	return nil
}

// isExtendedBy reports whether a consistency proof leads from the anchor to a checkpoint. The first anchor has none.
func (a *Anchor) isExtendedBy(next *checkpoint.Checkpoint, proof []ledger.Hash) bool {
	if a.Size == 0 {
		return len(proof) == 0
	}
	return ledger.CheckConsistency(proof, next.Size, next.Root, a.Size, a.Root) == nil
}

func childLedgerKey(child, region string) []byte {
	return stateKeyOf(stateChildLedger, child+"/"+region)
}

// isChildAgent reports whether an agent id is reserved for the regions of children.
func isChildAgent(id string) bool { return strings.HasPrefix(id, childAgentPrefix) }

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
	r, err := record[childRecord](v.enc, v.snap, stateKeyOf(stateChild, name), fmt.Sprintf("child %.80q", name))
	if err != nil {
		return nil, err
	}
	c, err := v.childOf(r)
	return &c, err
}

// Children lists the children whose names come after the given one, sorted by name. It returns at most countMax and
// [PageMax].
func (v *View) Children(after string, countMax int) ([]Child, error) {
	records, err := list[childRecord](v, stateChild, append(stateKeyOf(stateChild, after), 0), countMax)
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
		l, err := record[childLedger](v.enc, v.snap, childLedgerKey(r.Name, region), "region of a child")
		if err != nil {
			return c, err
		}
		c.Regions = append(c.Regions, ChildRegion{region, l.Last})
	}

	return c, nil
}

// IsChildKey reports whether a key is the cosign key of a child's region now.
func (v *View) IsChildKey(child, region string, key [32]byte) bool {
	a, err := v.Agent(ChildAgent(child, region))
	return err == nil && a.PublicKey == key && a.RevokedMillis == 0
}

// ErrChildTooLarge means that a document does not fit a parent: see [FitsParent].
//
//nolint:staticcheck,revive // the text is also the sentence of a receipt
var ErrChildTooLarge = fmt.Errorf(
	"The document of a child has at most %d regions and %d bytes; make it smaller, and register it anew.",
	ChildRegionsMax, ChildDocumentBytesMax)
