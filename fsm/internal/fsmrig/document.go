package fsmrig

import (
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// NoChange is the change for a next document that differs only in its version.
func NoChange(*federation.Document) {}

// WithRecoveryKey gives region a the recovery key with the label "a-recovery".
func WithRecoveryKey(d *federation.Document) {
	d.Regions[0].RecoveryKey = fsmtest.Key("a-recovery").Public()
}

// KeepOnlyRegionA removes all other regions from a document.
func KeepOnlyRegionA(d *federation.Document) { d.Regions = d.Regions[:1] }

// RemoveRegion returns a change that removes a region from a document.
func RemoveRegion(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		d.Regions = slices.DeleteFunc(d.Regions, func(r federation.Region) bool { return r.Name == region })
	}
}

// RekeyRegion returns a change that gives a region the keys of [NewRegionKeys].
func RekeyRegion(region string) func(*federation.Document) {
	return func(d *federation.Document) {
		r, _ := d.Region(region)
		log, cosign := NewRegionKeys(d, region)
		d.SetKeys(r, log, cosign)
	}
}

// NewRegionKeys derives a region's keys from its name and the document's version. Their labels are like "b2log" and
// "b2cosign".
func NewRegionKeys(d *federation.Document, region string) (log, cosign federation.Key) {
	label := fmt.Sprint(region, d.Version)
	return fsmtest.Key(label + "log").Public(), fsmtest.Key(label + "cosign").Public()
}

// SubmitWithDocument submits a proof, such as federation.adopt, with a document attached to its command.
func (r *Rig) SubmitWithDocument(proof *pci.Envelope, document []byte) fsm.Receipt {
	r.T.Helper()
	return r.Apply(fsm.EncodeAdopt(r.Now, proof.Canonical(), document)).Receipts[0]
}

// AdoptProof returns the operator's federation.adopt for the next document. If the document removes operators, their
// grants pass to its first operator.
func (r *Rig) AdoptProof(next *fsmtest.Federation) *pci.Envelope {
	var removals []entry.Removal
	for _, operator := range r.Fed.Document.RemovedOperators(next.Document, "a") {
		successor := next.Document.Regions[0].Operators[0]
		removals = append(removals, entry.Removal{Operator: operator, Successor: successor, AsOf: r.Size()})
	}

	data := next.Adopts()
	entry.SetRemovals(data, removals)
	return r.Fed.Operator("a", r.Now).Sign(action.FederationAdopt, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("adopt %d %x", r.Index, next.Document.Digest())).Seed()
	})
}

// Adopt submits the adoption of the next document, which must be accepted, and updates Fed.
func (r *Rig) Adopt(next *fsmtest.Federation) fsm.Receipt {
	r.T.Helper()
	rec := r.SubmitWithDocument(r.AdoptProof(next), next.Document.Canonical())
	if !rec.Accepted() {
		r.T.Fatalf("adoption: %v %s", rec.Code, rec.Reason)
	}
	r.Fed = next
	return rec
}

// Endorse returns the signatures of regions on a vote for a document.
func Endorse(fed *fsmtest.Federation, v federation.Vote, regions ...string) (list []federation.Endorsement) {
	for _, name := range regions {
		list = append(list, federation.Endorsement{
			Region:    name,
			Signature: fsmtest.Sign(fed.Cosign[name], fed.Document.VoteText(v)),
		})
	}
	return list
}

// ApplyPrepare applies a prepare step for the next document, and reports whether it became an entry. proof is the
// consistency proof that a readmission needs.
func (r *Rig) ApplyPrepare(next *fsmtest.Federation, round int64, proof tlog.TreeProof) bool {
	r.T.Helper()
	step := &entry.DocumentStep{
		Step: entry.StepPrepare, Version: next.Document.Version, Round: round, Digest: next.Document.Digest(),
	}

	size := r.Size()
	r.Apply(fsm.EncodeDocumentStep(r.Now, step, next.Document.Canonical(), proof...))
	return r.Size() > size
}

// ApplyDecision applies the decision of regions b, c and d, a quorum of four, for the next document. It reports whether
// the region adopted the document, and if so updates Fed.
func (r *Rig) ApplyDecision(next *fsmtest.Federation) (adopted bool) {
	r.T.Helper()
	v := federation.Vote{Version: next.Document.Version, Round: 1, Commit: true, Digest: next.Document.Digest()}
	step := entry.DocumentStep{
		Step:         entry.StepAdopt,
		Version:      v.Version,
		Round:        1,
		Digest:       v.Digest,
		Endorsements: Endorse(r.Fed, v, "b", "c", "d"),
	}

	r.Apply(fsm.EncodeDocumentStep(r.Now, &step, next.Document.Canonical()))
	if adopted = r.Machine.ActiveDocument().Digest() == v.Digest; adopted {
		r.Fed = next
	}
	return adopted
}

// NextWithOperators returns the next document, in which region a has the operators with these labels.
func (r *AccessRig) NextWithOperators(labels ...string) *fsmtest.Federation {
	return r.Fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = nil
		for _, label := range labels {
			d.Regions[0].Operators = append(d.Regions[0].Operators, PublicKey(label))
		}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
}

// RevokeGrantsOf returns the choice to revoke the grants that a removed operator has issued.
func RevokeGrantsOf(operator string) entry.Removal {
	return entry.Removal{Operator: PublicKey(operator)}
}

// KeepGrantsOf returns the choice to pass the grants that a removed operator has issued so far to a successor.
func (r *AccessRig) KeepGrantsOf(operator, successor string) entry.Removal {
	return entry.Removal{Operator: PublicKey(operator), Successor: PublicKey(successor), AsOf: r.Size()}
}

// SubmitProposal submits federation.adopt or federation.approve for the next document, with the choices for the
// operators that it removes. It does not update Fed.
func (r *AccessRig) SubmitProposal(
	name string, next *fsmtest.Federation, signer string, removals ...entry.Removal,
) fsm.Receipt {
	r.T.Helper()
	data := next.Adopts()
	entry.SetRemovals(data, removals)
	return r.SubmitWithDocument(r.OperatorProofBy(name, data, signer), next.Document.Canonical())
}

// NextGeneration returns the next document, in which region a has its next generation and new keys, as a recovery
// needs.
func NextGeneration(f *fsmtest.Federation) *fsmtest.Federation {
	return f.Next(func(d *federation.Document) {
		r := &d.Regions[0]
		r.Generation = max(r.Generation, 1) + 1
		r.LogKey = fsmtest.Key(fmt.Sprint("log of generation ", r.Generation)).Public()
		r.CosignKey = fsmtest.Key(fmt.Sprint("cosign of generation ", r.Generation)).Public()
	})
}

// RecoverProof returns the operator's region.recover, with which the region continues from the disk of a surviving
// voter. change can modify payload.data before it is signed.
func (r *Rig) RecoverProof(
	next *fsmtest.Federation, survivor federation.Key, change func(data map[string]any),
) *pci.Envelope {
	r.T.Helper()
	v := r.View()
	root, err := v.Ledger().Root(r.Machine.Size())
	if err != nil {
		r.T.Fatal(err)
	}

	data := next.Adopts()
	data["survivor"], data["entries"], data["root"] = survivor.String(), r.Machine.Size(), fmt.Sprintf("%x", root[:])
	change(data)
	return r.Fed.Operator("a", r.Now).Sign(action.RegionRecover, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprintf("recover %d %v", r.Index, data)).Seed()
	})
}

// GenerationID returns the ID of the ledger's current generation.
func (r *Rig) GenerationID() string {
	r.T.Helper()
	generations, err := r.View().Documents().Generations()
	if err != nil {
		r.T.Fatal(err)
	}
	return generations.ID()
}

// ReopenProof returns the operator's region.reopen for a generation.
func (r *Rig) ReopenProof(generation string) *pci.Envelope {
	data := map[string]any{"region": "a", "generation": generation}
	return r.Fed.Operator("a", r.Now).Sign(action.RegionReopen, data, "", func(d *pci.Draft) {
		d.Nonce = fsmtest.Key(fmt.Sprint("reopen ", r.Index)).Seed()
	})
}
