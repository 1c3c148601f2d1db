package entry

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

// DocumentAction is the payload.data of federation.adopt, federation.approve and region.recover.
type DocumentAction struct {
	Version  int64 // document version; 0 if a recovery specifies no document
	Digest   [32]byte
	Removals []Removal      // one for each operator of the proof's region that the document removes, sorted by key
	Recovery *RecoverAction // nil unless the action is region.recover

	// Restart is set in a federation.adopt that removes other regions without a quorum.
	Restart bool
	// DropsUpTo is the ledger size up to which a federation.approve accepts that a readmission drops attested entries.
	DropsUpTo int64
}

// Names of optional fields of a [DocumentAction] in payload.data.
const (
	FieldRestart   = "restart"
	FieldDropsUpTo = "drops_up_to"
)

// RecoverAction holds the payload.data fields that are specific to region.recover.
type RecoverAction struct {
	Survivor federation.Key // the only voter from now on
	Entries  int64          // size of the ledger with which the region continues
	Root     [32]byte       // root hash of that ledger
	Kept     int64          // how many of those entries predate the recovery
}

// ReadDocumentAction reads the payload.data of an action that names a federation document: federation.adopt,
// federation.approve or region.recover. It reports errors with [pci.Object.Failf].
func ReadDocumentAction(name string, data *pci.Object) DocumentAction {
	var parsed DocumentAction
	isRecovery := name == action.RegionRecover

	// A recovery references a document only if its region is the federation's only one. Otherwise, the other regions
	// choose the next document.
	if !isRecovery || data.Has("digest") {
		parsed.Version = data.Int("version")
		if !pci.DecodeHex(parsed.Digest[:], data.Text("digest", 64)) {
			data.Failf("data.digest must be the federation document's digest (64 lowercase hexadecimal digits)")
		}
		parsed.Removals = readRemovals(data)
	}

	// A restart removes lost regions without a quorum.
	if name == action.FederationAdopt && data.Has(FieldRestart) {
		if parsed.Restart = data.Bool(FieldRestart); !parsed.Restart {
			data.Failf("data.restart must be true or omitted")
		}
	}

	// With drops_up_to, operators accept that a recovered region loses attested entries up to that ledger size.
	if name == action.FederationApprove && data.Has(FieldDropsUpTo) {
		if parsed.DropsUpTo = data.Int(FieldDropsUpTo); parsed.DropsUpTo < 1 {
			data.Failf("data.drops_up_to must be positive or omitted")
		}
	}

	if isRecovery {
		parsed.Recovery = readRecoverAction(data)
	}
	return parsed
}

// readRecoverAction reads the payload.data fields that are specific to region.recover, and records errors in o. They
// name the surviving voter, and the size and root of the ledger with which the region continues. data.kept, the number
// of those entries that predate the recovery, defaults to all.
func readRecoverAction(o *pci.Object) *RecoverAction {
	survivor, err := federation.ParseKey(o.Text("survivor", 64))
	if err != nil {
		o.Failf("data.survivor: %v", err)
	}

	var root [32]byte
	if !pci.DecodeHex(root[:], o.Text("root", 64)) {
		o.Failf("data.root must be the root of the entries that the region keeps (64 lowercase hexadecimal digits)")
	}

	entries := o.Int("entries")
	kept := entries
	if o.Has("kept") {
		kept = o.Int("kept")
		if kept < 1 || kept > entries {
			o.Failf("data.kept must be from 1 to data.entries")
		}
	}

	return &RecoverAction{Survivor: survivor, Entries: entries, Root: root, Kept: kept}
}

// CheckScope returns an error if the next federation document, which an operator's proof adopts, removes the region or
// gives it a new ledger. Only a quorum of regions, or a recovery, can activate such a document.
func (a *DocumentAction) CheckScope(region string, prev, next *federation.Document) error {
	if a.Recovery == nil && !prev.SameLedger(next, region) {
		return fmt.Errorf("region %s would be removed or start a new ledger", region)
	}
	return nil
}

// CheckRestart validates a restart, by which region goes on without lost regions although no quorum can agree to that.
// The action must reference the federation document next, and next must differ from prev only by removing one or more
// regions other than region.
func (a *DocumentAction) CheckRestart(region string, prev, next *federation.Document) error {
	if a.Version != next.Version || a.Digest != next.Digest() {
		return errors.New("the proof references a different federation document")
	}

	removed := slices.DeleteFunc(prev.RegionNames(), func(name string) bool {
		_, stays := next.Region(name)
		return stays
	})

	// A copy encodes only the fields that this release knows, like the result of Without. A header may have more.
	known := *next
	changesMore := len(a.Removals) > 0 || prev.Without(removed...).Digest() != known.Digest()
	if len(removed) == 0 || slices.Contains(removed, region) || changesMore {
		return fmt.Errorf("a restart must remove regions other than %q from version %d, and change nothing else",
			region, prev.Version)
	}
	return nil
}

// Steps that a region takes to adopt the next federation document.
const (
	StepPrepare     = "prepare" // the region votes for a document, once per round
	StepSignPrepare = "sign-prepare"
	StepCommit      = "commit" // a quorum has prepared the document: the region binds itself to it
	StepSignCommit  = "sign-commit"
	StepAdopt       = "adopt"  // a quorum has committed to the document: it is active from the next entry on
	StepReport      = "report" // the region has adopted the document, and publishes its locks on checkpoints
)

// DocumentStep is the outcome of an entry of kind document.
type DocumentStep struct {
	_       struct{} `cbor:",toarray"`
	Step    string
	Version int64 // version being decided: the one after the active version
	Round   int64 // from 1
	Digest  [32]byte
	// Seen is an earlier round in which a quorum prepared this document, or 0. It is set only in a prepare step.
	Seen int64
	// Endorsements holds the region's own signature in signing steps and in a report. In a commit, or if Seen is set,
	// it holds the signatures of a quorum that prepared the document. In an adoption, it holds the signatures of a
	// quorum that committed to it.
	Endorsements []federation.Endorsement
	// Report is the digest of the region's lock report in [StepReport], and zero in other steps.
	Report [32]byte
}

// Vote returns a region's vote for the step's federation document in the given round, for the prepare or the commit
// phase.
func (s *DocumentStep) Vote(round int64, commit bool) federation.Vote {
	return federation.Vote{Version: s.Version, Round: round, Commit: commit, Digest: s.Digest}
}

// Decision returns the quorum's commit votes for the next federation document that a [StepAdopt] contains, without
// verifying them.
func (s *DocumentStep) Decision() *federation.Decision {
	return &federation.Decision{Version: s.Version, Round: s.Round, Digest: s.Digest, Endorsements: s.Endorsements}
}

// fields reads or writes a region's step in choosing the next federation document, such as a prepare or commit vote, as
// the outcome of an entry, in canonical order.
func (s *DocumentStep) fields(m *pci.Fields) {
	m.Hex("digest", s.Digest[:])
	pci.List(m, "endorsements", &s.Endorsements, federation.RegionsMax, (*federation.Endorsement).Fields)

	// Only StepReport has a report: the digest of the checkpoints that the region is locked on. The field is empty in
	// other steps. This code both writes and reads it.
	report := ""
	if s.Step == StepReport {
		report = hex.EncodeToString(s.Report[:])
	}

	m.Text("report", &report, 64)
	if report != "" && !pci.DecodeHex(s.Report[:], report) {
		m.Failf("outcome.report must be empty or 64 lowercase hexadecimal digits")
	}

	m.Int("round", &s.Round)
	m.Int("seen", &s.Seen)
	m.Text("step", &s.Step, 16)
	m.Int("version", &s.Version)
}

// NamesDocument reports whether the entry contains an accepted proof that references a federation document.
func (e *Entry) NamesDocument() bool {
	if e.Kind != KindProof || e.Outcome.Code != pci.Success {
		return false
	}

	switch e.Envelope.Payload.Action {
	case action.FederationAdopt, action.FederationApprove:
		return true
	case action.RegionRecover: // names the next document only if there are no other regions to choose it
		_, hasDigest := e.Envelope.Payload.Data.Get("digest")
		return hasDigest
	}

	return false
}

// NamedDocument returns the digest of the federation document that the proof references, if [Entry.NamesDocument] is
// true.
func (e *Entry) NamedDocument() (digest [32]byte) {
	// Ignore the result. If the digest is malformed, replaying the entry rejects the proof.
	pci.DecodeHex(digest[:], e.Envelope.Payload.Data.At("digest").String())
	return digest
}

// RequiredDocument returns the digest of the text that is stored beside the ledger and needed to replay the entry, if
// any. That is a federation document, or a lock report: the list of checkpoints that a region is locked on when the
// document changes.
func (e *Entry) RequiredDocument() (digest [32]byte, ok bool) {
	if e.Kind == KindDocument && e.Outcome.Step.Step == StepReport {
		return e.Outcome.Step.Report, true
	}
	if e.NamesDocument() {
		return e.NamedDocument(), true
	}
	return e.Activates()
}

// Activates returns the digest of the federation document that the entry activates, if there is one.
func (e *Entry) Activates() (digest [32]byte, ok bool) {
	switch {
	case e.Kind == KindGenesis:
		ok = pci.DecodeHex(digest[:], e.Outcome.DocumentDigest)
		return digest, ok
	// Of a region's steps in choosing a document, only the last one activates it.
	case e.Kind == KindDocument:
		return e.Outcome.Step.Digest, e.Outcome.Step.Step == StepAdopt
	// An operator's approval only proposes the document to the regions.
	case e.NamesDocument():
		return e.NamedDocument(), e.Envelope.Payload.Action != action.FederationApprove
	}
	return digest, false
}

// Adoption returns a federation document together with the signatures by which the entry activated it: the regions'
// decision, or an operator's proof. See [Entry.Activates]. It must not be called on the first entry, whose document has
// no signatures.
func (e *Entry) Adoption(document []byte) *Adoption {
	if e.Kind == KindDocument {
		return &Adoption{Version: e.Outcome.Step.Version, Document: document, Decision: e.Outcome.Step.Decision()}
	}
	n, _ := e.Envelope.Payload.Data.At("version").Int64()
	return &Adoption{Version: n, Document: document, Proof: e.Envelope}
}
