package fsm_test

import (
	"fmt"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// wantLock checks the lock on region b, and that the store passes its check and replay.
func (r *rig) wantLock(want checkpoint.TreeHead) {
	r.t.Helper()
	if got := r.lock("b").Head; got != want {
		r.t.Fatalf("the lock on region b is %v, want %v", got, want)
	}
	r.checked()
}

// prepares reports whether the region prepares the next document in a round.
func (r *rig) prepares(next *fsmtest.Federation, round int64, proof tlog.TreeProof) bool {
	r.t.Helper()
	step := &entry.DocumentStep{
		Step: entry.StepPrepare, Version: next.Document.Version, Round: round, Digest: next.Document.Digest(),
	}

	size := r.size()
	r.apply(fsm.EncodeDocumentStep(r.now, step, next.Document.Canonical(), proof...))
	return r.size() > size
}

// readmission returns the next document, with which region b begins a generation and keeps a prefix.
func (r *rig) readmission(keeps checkpoint.TreeHead) *fsmtest.Federation {
	version := r.fed.Document.Version + 1
	log, cosign := fsmtest.Key(fmt.Sprint("b signs in ", version)), fsmtest.Key(fmt.Sprint("b votes in ", version))
	return r.fed.Next(func(d *federation.Document) {
		b := &d.Regions[1]
		b.Generation = version
		b.LogKey, b.CosignKey = log.Public(), cosign.Public()
		b.Keeps = federation.LedgerPrefix{Entries: keeps.Size, Root: keeps.Root}
	})
}

// lockedAt20 returns a region that has voted for 20 entries of region b, that ledger, and a fork after entry 5.
func lockedAt20(t *testing.T) (r *rig, ours, fork *origin) {
	r = newRig(t, fsmtest.New(4, 3))
	ours, fork = newOrigin(t, r.fed, 40, 40, ""), newOrigin(t, r.fed, 40, 5, "'")
	r.attest(fsm.EncodeVote("b", 1, ours.at(20), nil), "")
	return r, ours, fork
}

func TestLockAdvancesOnlyWithAProof(t *testing.T) {
	r, ours, fork := lockedAt20(t)
	toSelf := ours.move(0, 30)
	toSelf.Origin = "a"

	r.attest(fsm.EncodeAdvanceLock(1, fork.move(20, 30)), attestation.RefusedConsistency)
	r.attest(fsm.EncodeAdvanceLock(1, ours.move(0, 30)), attestation.RefusedConsistency)
	r.attest(fsm.EncodeAdvanceLock(1, ours.move(10, 10)), attestation.RefusedSmaller)
	r.attest(fsm.EncodeAdvanceLock(2, ours.move(20, 30)), attestation.RefusedDocument)
	r.attest(fsm.EncodeAdvanceLock(1, toSelf), attestation.RefusedOrigin)
	r.wantLock(ours.head(20))

	r.attest(fsm.EncodeAdvanceLock(1, ours.move(20, 30)), "")
	r.wantLock(ours.head(30))
	if votes := r.lock("b").Votes; len(votes) != 1 {
		t.Errorf("the region may cosign %d checkpoints, want only the one that it voted for", len(votes))
	}
	r.attest(fsm.EncodeVote("b", 1, ours.at(25), ours.proof(20, 25)), attestation.RefusedSmaller)
}

func TestReadmissionNeedsAProof(t *testing.T) {
	_, ours, fork := lockedAt20(t)
	for _, c := range []struct {
		name  string
		keeps checkpoint.TreeHead
		proof tlog.TreeProof
		want  bool
	}{
		{"keeps the lock", ours.head(20), nil, true},
		{"keeps less", ours.head(10), ours.proof(10, 20), true},
		{"keeps more", ours.head(30), ours.proof(20, 30), true},
		{"keeps less, without a proof", ours.head(10), nil, false},
		{"keeps more, without a proof", ours.head(30), nil, false},
		{"keeps less of a fork", fork.head(10), fork.proof(10, 20), false},
		{"keeps as much of a fork", fork.head(20), nil, false},
		{"keeps more of a fork", fork.head(30), fork.proof(20, 30), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r, ours, _ := lockedAt20(t)
			next := r.readmission(c.keeps)
			r.acceptLoss(next, 20, "a-operator")
			if got := r.prepares(next, 1, c.proof); got != c.want {
				t.Fatalf("the region prepares the document: %v, want %v", got, c.want)
			}

			// Otherwise the old generation could get a certificate that nobody has compared with the kept entries.
			var refusal attestation.Refusal
			if c.want {
				refusal = attestation.RefusedFrozen
			}
			r.attest(fsm.EncodeVote("b", 1, ours.at(35), ours.proof(20, 35)), refusal)
			r.checked()
		})
	}
}

// acceptLoss lets an operator and cosigners approve a readmission that drops entries up to a size.
func (r *rig) acceptLoss(next *fsmtest.Federation, dropsUpTo int64, operator string, cosigners ...pci.Signer) {
	r.t.Helper()
	r.now += 600_000 // a new sender repeats the nonces of the last one

	data := next.Adopts()
	data[entry.FieldDropsUpTo] = dropsUpTo
	if len(cosigners) > 0 {
		signed := &federation.Cosigners{AtMillis: r.now}
		if err := r.fed.Document.Cosign("a", action.FederationApprove, data, signed, cosigners...); err != nil {
			r.t.Fatal(err)
		}
	}

	proof := r.fed.Keyholder(fsmtest.Key(operator), r.now).Sign(action.FederationApprove, data, "")
	if rec := r.offer(proof, next.Document.Canonical()); !rec.Accepted() {
		r.t.Fatalf("approve: %v %s", rec.Code, rec.Message())
	}
}

func TestReadmission_DropsOnlyWhatOwnOperatorsAccepted(t *testing.T) {
	r := newRig(t, fsmtest.New(4, 3, fsmtest.TwoOperators))
	ours := newOrigin(t, r.fed, 40, 40, "")
	r.attest(fsm.EncodeVote("b", 1, ours.at(20), nil), "")
	next := r.readmission(ours.head(10))

	if r.prepares(next, 1, ours.proof(10, 20)) {
		t.Fatal("the region gives up its votes without any approval")
	}

	// The origin signs more entries before the readmission is decided.
	eve := fsmtest.Key("a-eve")
	r.acceptLoss(next, 20, "a-bob", eve)
	r.attest(fsm.EncodeVote("b", 1, ours.at(21), ours.proof(20, 21)), "")
	if r.prepares(next, 1, ours.proof(10, 21)) {
		t.Fatal("the region gives up a vote that came after the approvals")
	}

	r.acceptLoss(r.readmission(ours.head(9)), 21, "a-bob", eve)
	if r.prepares(next, 1, ours.proof(10, 21)) {
		t.Fatal("the limit in the approval of another document counts")
	}

	r.acceptLoss(next, 21, "a-bob", eve)
	if !r.prepares(next, 1, ours.proof(10, 21)) {
		t.Error("the region does not prepare a readmission whose loss its operators have accepted")
	}
	r.checked()
}

func TestPrepareNeedsItsDocument(t *testing.T) {
	r, _, fork := lockedAt20(t)
	forged := r.readmission(fork.head(20)).Document
	step := &entry.DocumentStep{Step: entry.StepPrepare, Version: 2, Round: 1, Digest: forged.Digest()}

	size := r.size()
	for _, attached := range [][]byte{nil, r.fed.Next(fsmtest.Stricter).Document.Canonical()} {
		if r.apply(fsm.EncodeDocumentStep(r.now, step, attached)); r.size() > size {
			t.Fatalf("the region prepares a readmission with %d bytes of another document", len(attached))
		}
	}
}

// TestFreezeLastsUntilTheNextDocument: an earlier quorum can still decide the readmission after the region has prepared
// something else.
func TestFreezeLastsUntilTheNextDocument(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	other := r.fed.Next(fsmtest.Stricter)
	if !r.prepares(r.readmission(ours.head(20)), 1, nil) || !r.prepares(other, 2, nil) {
		t.Fatal("the region does not prepare")
	}

	r.attest(fsm.EncodeAdvanceLock(1, ours.move(20, 22)), "")
	r.want(pci.Success, r.confirms(ours.head(22), ours.head(25)))
	r.attest(fsm.EncodeVote("b", 1, ours.at(30), ours.proof(25, 30)), attestation.RefusedFrozen)

	r.decided(other)
	ours.fed = other
	r.attest(fsm.EncodeTakeLocks(2, nil), "")
	r.attest(fsm.EncodeVote("b", 2, ours.at(30), ours.proof(25, 30)), "")
}

// TestPendingOriginIsNotReadmitted: until the handover ends, the lock may not extend all certificates.
func TestPendingOriginIsNotReadmitted(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	r.decided(r.fed.Next(fsmtest.Stricter))
	next := r.readmission(ours.head(20))
	if r.prepares(next, 1, nil) {
		t.Fatal("the region prepares a readmission before the handover")
	}

	r.attest(fsm.EncodeTakeLocks(2, nil, "b"), "")
	if r.prepares(next, 1, nil) {
		t.Fatal("the region prepares the readmission of a pending origin")
	}

	r.want(pci.Success, r.confirms(ours.head(20), ours.head(20)))
	if !r.prepares(next, 1, nil) {
		t.Error("the region does not prepare after its operators have confirmed the lock")
	}
}

// TestRegionOnAForkFollowsAQuorum: the regions that committed to the readmission need it for the next round.
func TestRegionOnAForkFollowsAQuorum(t *testing.T) {
	r, _, fork := lockedAt20(t)
	digest := r.readmission(fork.head(20)).Document.Digest()
	follows := func(seen int64, signers ...string) bool {
		signatures := endorse(r.fed, federation.Vote{Version: 2, Round: seen, Digest: digest}, signers...)
		step := &entry.DocumentStep{
			Step: entry.StepPrepare, Version: 2, Round: 2, Digest: digest, Seen: seen, Endorsements: signatures,
		}

		size := r.size()
		r.apply(fsm.EncodeDocumentStep(r.now, step, nil))
		return r.size() > size
	}

	if follows(1, "b", "c") || follows(2, "b", "c", "d") {
		t.Error("the region prepares without a quorum of an earlier round")
	}
	if !follows(1, "b", "c", "d") {
		t.Error("the region does not prepare what a quorum has prepared")
	}
	r.checked()
}

// TestKeptEntriesBecomeTheLock: it does not matter which checkpoints the region had voted for.
func TestKeptEntriesBecomeTheLock(t *testing.T) {
	for _, keeps := range [][]int64{{30}, {15}, {6}, {30, 19}, {10, 31}} {
		r, ours, fork := lockedAt20(t)
		for _, size := range keeps {
			next := r.readmission(ours.head(size))
			if !r.decided(next) {
				t.Fatal("the document was not adopted")
			}

			version := next.Document.Version
			next.LogKeys["b"] = fsmtest.Key(fmt.Sprint("b signs in ", version))
			next.Cosign["b"] = fsmtest.Key(fmt.Sprint("b votes in ", version))
			ours.fed, fork.fed = next, next
			r.attest(fsm.EncodeTakeLocks(version, nil), "")
			r.wantLock(ours.head(size))
		}

		version, kept := r.fed.Document.Version, keeps[len(keeps)-1]
		r.want(pci.RejectStateMismatch, r.confirms(ours.head(kept), ours.head(kept-1)))
		r.attest(fsm.EncodeVote("b", version, fork.at(35), nil), attestation.RefusedConsistency)
		r.attest(fsm.EncodeVote("b", version, fork.at(35), fork.proof(kept, 35)), attestation.RefusedConsistency)
		r.attest(fsm.EncodeVote("b", version, ours.at(35), ours.proof(kept, 35)), "")
	}
}

// confirms returns an operator's proof of region.confirm for region b.
func (r *rig) confirms(replaces, checkpoint checkpoint.TreeHead, change ...func(data map[string]any)) *pci.Envelope {
	data := map[string]any{
		"region": "a", "document": fmt.Sprintf("%x", r.fed.Document.Digest()), "origin": "b",
		"replaces": replaces.String(), "checkpoint": checkpoint.String(),
	}
	for _, f := range change {
		f(data)
	}

	r.now += 600_000 // a new sender repeats the nonces of the last one
	return r.fed.Operator("a", r.now).Sign(action.RegionConfirm, data, "")
}

func TestOperatorsConfirmACheckpoint(t *testing.T) {
	r, ours, fork := lockedAt20(t)
	set := func(field, value string) func(map[string]any) {
		return func(data map[string]any) { data[field] = value }
	}

	size := r.size()
	r.want(pci.RejectStateMismatch, r.confirms(ours.head(19), fork.head(30)))
	r.want(pci.RejectStateMismatch, r.confirms(fork.head(20), fork.head(30)))
	r.want(pci.RejectStateMismatch, r.confirms(ours.head(20), fork.head(30), set("document", fmt.Sprintf("%064d", 1))))
	r.want(pci.RejectStateMismatch, r.confirms(checkpoint.TreeHead{}, fork.head(30), set("origin", "a")))
	r.want(pci.RejectStateMismatch, r.confirms(checkpoint.TreeHead{}, fork.head(30), set("origin", "unknown")))
	r.want(pci.RejectSchema, r.confirms(ours.head(20), checkpoint.TreeHead{}))
	if r.size() != size {
		t.Errorf("the denials made %d entries, which a replay without locks cannot repeat", r.size()-size)
	}
	r.wantLock(ours.head(20))

	r.want(pci.Success, r.confirms(ours.head(20), fork.head(30)))
	r.wantLock(fork.head(30))
	if votes := r.lock("b").Votes; len(votes) > 0 {
		t.Errorf("the region may still cosign %d checkpoints of the old ledger", len(votes))
	}
	r.attest(fsm.EncodeVote("b", 1, ours.at(35), ours.proof(30, 35)), attestation.RefusedConsistency)
	r.attest(fsm.EncodeVote("b", 1, fork.at(35), fork.proof(30, 35)), "")
}

func TestOperatorsConfirmAState(t *testing.T) {
	r, ours, _ := lockedAt20(t)
	state := checkpoint.StateID{Head: ours.head(10), State: [32]byte{1}}
	confirms := func(text string, without ...string) *pci.Envelope {
		return r.confirms(ours.head(20), ours.head(30), func(data map[string]any) {
			data["state"] = text
			for _, field := range without {
				delete(data, field)
			}
		})
	}

	r.want(pci.RejectSchema, confirms(state.String()))
	for _, malformed := range []string{"", ours.head(10).String(), state.String() + "0", fmt.Sprintf(":%064d", 1)} {
		r.want(pci.RejectSchema, confirms(malformed, "replaces", "checkpoint"))
	}

	r.want(pci.Success, confirms(state.String(), "replaces", "checkpoint"))
	r.wantLock(ours.head(20))

	got, err := fsm.Query(r.m, func(v *fsm.View) (checkpoint.StateID, error) { return v.Attestation().ConfirmedState("b") })
	if err != nil || got != state {
		t.Errorf("the confirmed state is %q (%v), want %q", got, err, state)
	}
}
