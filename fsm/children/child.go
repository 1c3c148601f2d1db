package children

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/patterns"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits on children. The rate limits are in share.go.
const (
	Max            = 1024 // children of a region, without removed ones
	RegionsEverMax = 64   // distinct regions across all documents of a child; later ones cannot anchor
)

// childRecord is the state's record of a child. It stays after a removal, so that the name is never used again.
type childRecord struct {
	_              struct{} `cbor:",toarray"`
	Name           string
	Federation     string
	Document       int64
	DocumentDigest [32]byte
	Removed        bool
	Keys           []regionKeys     // from the document, so that an anchor does not have to parse it
	Adopters       []federation.Key // of a child of one region: its operators and its recovery key
	Regions        []string         // of all its documents, sorted; the first [RegionsEverMax]
	Day, Adoptions int64            // adoptions on that day of log time
}

type regionKeys struct {
	_           struct{} `cbor:",toarray"`
	Region      string
	Generation  int64
	Log, Cosign [32]byte
}

// signerDocument returns as much of a child federation's document as is needed to verify a certificate: its regions and
// their keys. That saves parsing the stored document for each certificate.
func (c *childRecord) signerDocument() *federation.Document {
	d := &federation.Document{Name: c.Federation, Regions: make([]federation.Region, len(c.Keys))}
	for i, k := range c.Keys {
		d.Regions[i] = federation.Region{Name: k.Region, Generation: k.Generation, LogKey: k.Log, CosignKey: k.Cosign}
	}
	return d
}

// Register applies child.register, which adds a child federation under a name that was never used. A child records its
// certificates in this region's ledger. act contains its federation document.
func Register(ex *module.Exec, agents *registry.Registry, act *entry.ChildAction) error {
	child := &childRecord{Name: act.Name}
	taken, err := kv.Has(ex.Tx, stateChild.Key(child.Name))
	if err != nil {
		return err
	}
	if taken {
		return module.Deny(pci.RejectInvariantFailed, reasonExists)
	}

	doc, err := act.Adoption.Parse()
	if err != nil {
		return module.DenyUnrecorded(pci.RejectSchema, "data.document: %.400s", err)
	}
	if !ex.CanRead(doc) {
		return module.DenyUnrecorded(pci.RejectSchema, "data.document: %s", module.Version2Inactive)
	}

	// A federation cannot be its own child.
	isOther := func(r federation.Region) bool { return !isOwnRegion(ex, doc.Name, r.Name, r.CosignKey) }
	if !slices.ContainsFunc(doc.Regions, isOther) {
		return module.Deny(pci.RejectInvariantFailed, reasonIsParent)
	}

	if err := adjustChildCount(ex, 1); err != nil {
		return err
	}
	return saveDocument(ex, agents, child, doc)
}

// isOwnRegion reports whether a region that a child federation lists is really one of this federation's. A key alone
// does not show that, because a child's document can list any key.
func isOwnRegion(ex *module.Exec, federationName, region string, cosignKey federation.Key) bool {
	own, listed := ex.Doc.Region(region)
	return listed && federationName == ex.Doc.Name && cosignKey == own.CosignKey
}

// adjustChildCount adds delta to the number of registered child federations. It denies the proof if the result exceeds
// [Max].
func adjustChildCount(ex *module.Exec, delta int64) error {
	var n int64
	if _, err := kv.Load(ex.Tx, stateChildren.Key(""), &n); err != nil {
		return err
	}
	n += delta
	if n > Max {
		return module.Deny(pci.RejectInvariantFailed, reasonFull)
	}
	return kv.Save(ex.Tx, stateChildren.Key(""), n)
}

// loadChild returns the record of a child federation as it was before the current proof, from [module.Exec.ParentTx].
// It denies an unknown or removed child.
func loadChild(ex *module.Exec, name string) (*childRecord, error) {
	c := &childRecord{}
	found, err := kv.Load(ex.ParentTx, stateChild.Key(name), c)
	switch {
	case err == nil && !found:
		err = module.Deny(pci.RejectRoleViolation, ReasonUnknown)
	case err == nil && c.Removed:
		err = module.Deny(pci.RejectRoleViolation, ReasonRemoved)
	}
	return c, err
}

// Remove applies child.remove. It revokes the agents as which the child federation's regions sign, and deletes its
// federation document. It keeps the child's name, which is never reused, and its last accepted checkpoints (anchors).
func Remove(ex *module.Exec, agents *registry.Registry, act *entry.ChildAction) error {
	c, err := loadChild(ex, act.Name)
	if err != nil {
		return err
	}

	// Replacing the keys with none revokes all those agents.
	if err := errors.Join(adjustChildCount(ex, -1), replaceKeys(ex, agents, c, nil)); err != nil {
		return err
	}
	c.Removed = true
	ex.Tx.Delete(stateChildDocument.Key(c.Name))
	return kv.Save(ex.Tx, stateChild.Key(c.Name), c)
}

// Adopt applies child.adopt, by which a child federation reports the next version of its federation document. It
// verifies that the adoption's signatures lead from the stored version to the next, and then stores that.
func Adopt(ex *module.Exec, agents *registry.Registry, from *Sender, act *entry.ChildAction) error {
	child := from.child
	a := &act.Adoption

	// A single-region child may have lost its key, so anyone can send this proof with a key that the stored document
	// does not list. Check a signature by the child's operators or recovery key before the costly parsing of documents.
	if from.Unlisted && !isSignedByOneOf(a, child.Adopters) {
		return module.Deny(pci.RejectQuorumFailed, ReasonAdoption)
	}

	text, err := ex.ParentTx.Get(stateChildDocument.Key(child.Name))
	if err != nil {
		return fmt.Errorf("read federation document of child %q: %w", child.Name, err)
	}
	current, err := federation.Parse(text)
	if err != nil {
		return fmt.Errorf("child %q: %w", child.Name, err)
	}

	// Do not follow a restart, by which a child drops lost regions without a quorum's signatures.
	const vouched = false
	next, err := a.CheckStep(current, vouched)
	if err != nil || !ex.CanRead(next) {
		return module.Deny(pci.RejectQuorumFailed, ReasonAdoption)
	}

	child.Adoptions++ // toward [AdoptionsPerDay]
	return saveDocument(ex, agents, child, next)
}

// isSignedByOneOf reports whether the proof that adopted a child's federation document is validly signed by one of
// keys, and references that document's digest. [entry.Adoption.CheckStep] also checks that, but only after parsing the
// document, which an attacker can make slow.
func isSignedByOneOf(a *entry.Adoption, keys []federation.Key) bool {
	if a.Proof == nil {
		return false
	}
	key := a.Proof.Sender.PublicKey
	digest := federation.DigestOf(a.Document)
	signedDigest, _ := a.Proof.Payload.Data.Get("digest")
	return slices.Contains(keys, key) && signedDigest.String() == hex.EncodeToString(digest[:]) &&
		a.Proof.Verify() == nil
}

// adoptersOf returns the keys that may sign the next federation document of a single-region child federation: its
// operators and its recovery key. It returns nil for several regions, which decide by quorum.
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

// saveDocument makes doc the active federation document of a child federation, and updates the records of its regions
// and the agents as which they sign.
//
// It denies only a document that is too large ([entry.FitsParent]). The parent accepts versions only in order, so after
// rejecting one, it could accept no further certificate from any of the child's regions.
func saveDocument(ex *module.Exec, agents *registry.Registry, child *childRecord, doc *federation.Document) error {
	if !entry.FitsParent(doc) {
		return module.Deny(pci.RejectInvariantFailed, reasonTooLarge)
	}

	keys := make([]regionKeys, len(doc.Regions))
	for i := range doc.Regions {
		r := &doc.Regions[i]
		keys[i] = regionKeys{Region: r.Name, Generation: r.Generation, Log: r.LogKey, Cosign: r.CosignKey}

		// Each new region gets a record for its anchor. A region beyond the limit still counts for quorums, but gets no
		// record and no agent.
		at, known := slices.BinarySearch(child.Regions, r.Name)
		if !known && len(child.Regions) < RegionsEverMax {
			child.Regions = slices.Insert(child.Regions, at, r.Name)
			unanchored := &regionRecord{Last: Anchor{OriginLine: doc.OriginLine(r.Name)}}
			if err := kv.Save(ex.Tx, regionRecordKey(child.Name, r.Name), unanchored); err != nil {
				return err
			}
		}
	}

	if err := replaceKeys(ex, agents, child, keys); err != nil {
		return err
	}

	child.Federation = doc.Name
	child.Document = doc.Version
	child.DocumentDigest = doc.Digest()
	child.Adopters = adoptersOf(doc)
	ex.Tx.Set(stateChildDocument.Key(child.Name), doc.Canonical())
	return kv.Save(ex.Tx, stateChild.Key(child.Name), child)
}

// replaceKeys sets the keys of a child federation's regions. Each region signs its proofs as an agent with its cosign
// key, so it revokes the agents of former keys, drops the patterns that they reported, and registers agents for the new
// keys. Regions beyond [RegionsEverMax] are not in child.Regions, and have no agent.
//
// A child can list any key without proof that it owns it. The keys are therefore neither reserved in the registry nor
// compared with those in use. A region that lists someone else's key cannot sign, and harms only itself.
func replaceKeys(ex *module.Exec, agents *registry.Registry, child *childRecord, keys []regionKeys) error {
	for _, k := range child.Keys {
		if !slices.Contains(keys, k) && slices.Contains(child.Regions, k.Region) {
			id := entry.ChildAgent(child.Name, k.Region)
			patterns.DropReport(ex, id)
			if err := agents.RevokeAgent(ex, id); err != nil {
				return err
			}
		}
	}

	for _, k := range keys {
		if slices.Contains(child.Keys, k) || !slices.Contains(child.Regions, k.Region) {
			continue
		}

		id := entry.ChildAgent(child.Name, k.Region)
		a := &registry.Agent{
			ID: id, PublicKey: k.Cosign, Type: pci.AgentSAT, Owner: id, RegisteredMillis: ex.Now.LogMillis,
		}
		if err := agents.PutUnreserved(ex, a); err != nil {
			return err
		}
	}

	child.Keys = keys
	return nil
}
