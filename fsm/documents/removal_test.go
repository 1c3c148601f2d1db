package documents_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// mustApplyDecision adopts a document by the decision of three other regions.
func mustApplyDecision(r *fsmrig.AccessRig, next *fsmtest.Federation) {
	r.T.Helper()
	step := &entry.DocumentStep{
		Step: entry.StepAdopt, Version: next.Document.Version, Round: 1, Digest: next.Document.Digest(),
	}
	step.Endorsements = fsmrig.Endorse(r.Fed, step.Vote(1, true), "b", "c", "d")

	r.Apply(fsm.EncodeDocumentStep(r.Now, step, next.Document.Canonical()))
	if got := r.Machine.ActiveDocument().Version; got != step.Version {
		r.T.Fatalf("after the decision, version %d is active, want %d", got, step.Version)
	}
	r.Fed = next
}

// newFourRegionRig has four regions. Region a has the operators heir and stolen, who has registered the agent seen.
// next removes that operator.
func newFourRegionRig(t *testing.T, change ...func(*federation.Document)) (_ *fsmrig.AccessRig, next *fsmtest.Federation) {
	t.Helper()
	change = append(change, func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmrig.PublicKey("heir"), fsmrig.PublicKey("stolen")}
		slices.SortFunc(d.Regions[0].Operators, federation.Key.Compare)
	})
	r := &fsmrig.AccessRig{Rig: fsmrig.New(t, fsmtest.New(4, 1, change...))}
	t.Cleanup(r.MustPassFsck)

	r.MustAccept(r.RegisterAgentProof("stolen", "seen"))
	next = r.NextWithOperators("heir")
	return r, next
}

// cosignedApproveProof returns a federation.approve that the first signer sends, and the others have cosigned.
func cosignedApproveProof(r *fsmrig.AccessRig, next *fsmtest.Federation, removal entry.Removal, signers ...string) *pci.Envelope {
	data := next.Adopts()
	entry.SetRemovals(data, []entry.Removal{removal})
	return r.OperatorProofBy(action.FederationApprove, data, signers...)
}

// Another region has proposed the removal, and the first approval in this one lets the regions decide.
func TestRemoval_RemovedOperatorCannotKeepGrantsAlone(t *testing.T) {
	for _, c := range []struct {
		signers []string
		keeps   bool
	}{
		{[]string{"stolen"}, false},
		{[]string{"stolen", "stolen"}, false},
		{[]string{"stolen", "heir"}, true},
		{[]string{"heir"}, true},
		{[]string{"a-recovery"}, true},
	} {
		t.Run(strings.Join(c.signers, " and "), func(t *testing.T) {
			r, next := newFourRegionRig(t, fsmrig.WithRecoveryKey)
			approval := cosignedApproveProof(r, next, r.KeepGrantsOf("stolen", "heir"), c.signers...)
			rec := r.SubmitWithDocument(approval, next.Document.Canonical())
			mustApplyDecision(r, next)

			if c.keeps {
				fsmrig.WantAccepted(t, rec)
				r.MustAccept(r.OpenSessionProof("seen"))
			} else {
				r.WantDenialWithoutEntry(rec, "cannot keep grants on their own")
				r.MustDenyWithoutEntry(r.OpenSessionProof("seen"), "has been revoked")
			}
		})
	}
}

func TestRemoval_ForgedCosignerCannotKeepGrants(t *testing.T) {
	r, next := newFourRegionRig(t)
	heir := fsmtest.Key("heir")
	approveWith := func(cosigner pci.Signer) fsm.Receipt {
		data := next.Adopts()
		entry.SetRemovals(data, []entry.Removal{r.KeepGrantsOf("stolen", "heir")})
		data = fsmrig.Cosign(t, r.Fed.Document, action.FederationApprove, data, r.Now, cosigner)
		return r.SubmitWithDocument(r.OperatorProofBy(action.FederationApprove, data, "stolen"), next.Document.Canonical())
	}

	r.WantDenialWithoutEntry(approveWith(fsmtest.Impostor(heir)), "cannot keep grants on their own")
	if stored := len(r.Records("Sremovals/")); stored != 0 {
		t.Errorf("the state has %d choices after the denial, want none", stored)
	}
	fsmrig.WantAccepted(t, approveWith(heir))
}

func TestRemoval_RemovedOperatorCannotChangeApprovedChoice(t *testing.T) {
	for name, keeps := range map[string]bool{"keep": true, "revoke": false} {
		t.Run(name, func(t *testing.T) {
			r, next := newFourRegionRig(t)
			submitApproval := func(signer string, removals ...entry.Removal) fsm.Receipt {
				return r.SubmitProposal(action.FederationApprove, next, signer, removals...)
			}
			chosen := fsmrig.RevokeGrantsOf("stolen")
			if keeps {
				chosen = r.KeepGrantsOf("stolen", "heir")
			}

			r.WantDenialWithoutEntry(submitApproval("heir"), "--keep-grants or --revoke-grants")
			fsmrig.WantAccepted(t, submitApproval("heir", r.KeepGrantsOf("stolen", "heir")))
			cosignedEarlier := cosignedApproveProof(r, next, r.KeepGrantsOf("stolen", "heir"), "stolen", "heir")
			fsmrig.WantAccepted(t, submitApproval("heir", chosen))

			r.MustAccept(r.RegisterAgentProof("stolen", "unseen"))
			r.WantDenialWithoutEntry(submitApproval("stolen", r.KeepGrantsOf("stolen", "heir")), "cannot keep grants on their own")
			r.WantDenialWithoutEntry(r.SubmitWithDocument(cosignedEarlier, next.Document.Canonical()), "has already decided")

			// The choice also outlasts the approval that brought it.
			fsmrig.WantAccepted(t, r.SubmitProposal(action.FederationApprove, r.Fed.Next(fsmtest.Stricter), "heir"))
			mustApplyDecision(r, next)

			r.MustDenyWithoutEntry(r.OpenSessionProof("unseen"), "has been revoked")
			if got := r.Submit(r.OpenSessionProof("seen"))[0]; got.Accepted() != keeps {
				t.Errorf("the reviewed agent got %v, want it accepted: %t", got.Code, keeps)
			}
		})
	}
}

func TestRemoval_ChoiceForRivalDocumentIsDeleted(t *testing.T) {
	r, rival := newFourRegionRig(t)
	fsmrig.WantAccepted(t, r.SubmitProposal(action.FederationApprove, rival, "heir", fsmrig.RevokeGrantsOf("stolen")))
	before := len(r.Records("Sremovals/"))

	mustApplyDecision(r, r.Fed.Next(func(d *federation.Document) { d.Constitution.Limits.HistoryDays++ }))
	if after := len(r.Records("Sremovals/")); before != 1 || after != 0 {
		t.Errorf("the state has %d choices before the adoption and %d after it, want 1 and 0", before, after)
	}
}

func TestRemoval_RevokesGrantsWithoutApprovedChoice(t *testing.T) {
	r, next := newFourRegionRig(t)
	mustApplyDecision(r, next)
	r.MustDenyWithoutEntry(r.OpenSessionProof("seen"), "has been revoked")
}
