package mirrorquery

import (
	"context"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func withOtherState(point *checkpoint.Checkpoint) *checkpoint.Checkpoint {
	other := *point
	other.State[0]++
	return &other
}

func TestVouch_CoversOnlyStatesThatRegionVerified(t *testing.T) {
	v := newTestVoter(t)
	own := v.own.CertifyNextDay(1).Checkpoint()
	v.own.AdoptNewKeys("d")
	v.own.AdoptNewKeys("d")

	v.wantVoucher(t, "a seal of a replayed mirror", v.checkpoints[0], certificate.ActiveKeys)
	v.wantVoucher(t, "another state", withOtherState(v.checkpoints[0]), noVoucher)
	v.wantVoucher(t, "an own seal", own, certificate.ActiveKeys)
	v.wantVoucher(t, "an own seal with another state", withOtherState(own), noVoucher)

	v.mirror = nil
	v.own.Accept(v.own.Fed.Operator("c", v.own.Now).Sign(action.RegionConfirm, map[string]any{
		"region": "c", "document": fmt.Sprintf("%x", v.own.Document().Digest()), "origin": "b",
		"state": checkpoint.StateIDOf(v.checkpoints[1]).String(),
	}, ""))
	v.wantVoucher(t, "a confirmed state", v.checkpoints[1], certificate.ActiveKeys)
	v.wantVoucher(t, "another state than the confirmed one", withOtherState(v.checkpoints[1]), noVoucher)
	v.wantVoucher(t, "an earlier seal", v.checkpoints[0], noVoucher)
}

func TestVouch_ExpiresAfterTwoKeyChanges(t *testing.T) {
	v := newTestVoter(t)
	first := v.own.Document()
	voted, imported := v.checkpoints[0], v.checkpoints[2]
	verify := func(version, size int64) {
		if err := v.mirror.RecordVerification(fsm.Verification{Version: version, Size: size}); err != nil {
			t.Fatal(err)
		}
	}
	wantBoth := func(when string, want certificate.Basis) {
		t.Helper()
		v.wantVoucher(t, "the vote "+when, voted, want)
		v.wantVoucher(t, "the imported state "+when, imported, want)
	}

	v.mirror = testregion.NewImportedMirror(t, "b", v.mirror)
	wantBoth("before either is verified", noVoucher)

	v.vote(t, voted)
	verify(1, imported.Size)
	v.own.Adopt(fsmtest.Stricter)
	wantBoth("under the same keys", certificate.ActiveKeys)
	v.wantVoucher(t, "another state than the vote", withOtherState(voted), noVoucher)

	// The verification of a later checkpoint says nothing about the imported one.
	v.own.AdoptNewKeys("d")
	verify(3, imported.Size+1)
	wantBoth("after one change", certificate.PreviousKeys)

	// A removal also erases that region's earlier changes from the document.
	v.own.Adopt(func(d *federation.Document) { d.RemoveRegion("d") })
	wantBoth("after two changes", noVoucher)

	if got := v.voucherBasisUnder(t, first, imported); got != certificate.ActiveKeys {
		t.Errorf("a region with the first document got the basis %q, want %q", got, certificate.ActiveKeys)
	}
	if got := v.voucherBasisUnder(t, v.own.Fed.Next(fsmtest.OpenRegistration).Document, imported); got != noVoucher {
		t.Errorf("a region with an unknown document got the basis %q, want no voucher", got)
	}
}

func TestVouch_UsesSetAsideMirrorOnlyAfterReadmission(t *testing.T) {
	v := newTestVoter(t)
	aside := v.mirror
	v.mirror = nil
	v.ReadAside = func(_ context.Context, _ string, read func(*fsm.View) error) error { return fsm.WithView(aside, read) }
	v.wantVoucher(t, "before the readmission", v.checkpoints[1], noVoucher)

	v.own.Adopt(func(d *federation.Document) {
		b, _ := d.Region("b")
		b.Generation = d.Version
		b.LogKey = fsmtest.Key("new log key").Public()
		b.CosignKey = fsmtest.Key("new cosign key").Public()
		b.Keeps = federation.LedgerPrefix{Entries: v.checkpoints[1].Size, Root: v.checkpoints[1].Root}
	})
	v.wantVoucher(t, "a kept seal", v.checkpoints[1], certificate.ActiveKeys)
	v.wantVoucher(t, "another state", withOtherState(v.checkpoints[1]), noVoucher)

	next := *v.checkpoints[1]
	next.OriginLine = v.own.Document().OriginLine("b")
	next.Document = v.own.Document().Version
	next.DocumentDigest = v.own.Document().Digest()
	v.own.Fed.LogKeys["b"] = fsmtest.Key("new log key")
	v.own.Apply(fsm.EncodeTakeLocks(next.Document, nil))
	v.vote(t, &next)
	v.wantVoucher(t, "after a vote for the new generation", v.checkpoints[1], noVoucher)
}

func TestVouch_RefusesUnknownCheckpoint(t *testing.T) {
	v := newTestVoter(t)
	for name, change := range map[string]func(*checkpoint.Checkpoint){
		"an unlisted region":         func(c *checkpoint.Checkpoint) { c.OriginLine += "x" },
		"a size after the last seal": func(c *checkpoint.Checkpoint) { c.Size += 100 },
		// This equals the confirmed state of a region whose operators have confirmed nothing.
		"the zero state": func(c *checkpoint.Checkpoint) { *c = checkpoint.Checkpoint{OriginLine: c.OriginLine} },
	} {
		point := *v.checkpoints[0]
		change(&point)
		if version, err := v.verifiedVersion(t.Context(), &point); version != 0 || err != nil {
			t.Errorf("%s is verified under version %d (%v), want 0 and no error", name, version, err)
		}
	}
}

func TestVouch_RefusesWithDamagedRecord(t *testing.T) {
	v := newTestVoter(t)
	confirmedStateOfB := []byte("cb")
	if err := v.own.Store.Commit([]store.Write{{Key: confirmedStateOfB, Value: []byte{0xff}}}); err != nil {
		t.Fatal(err)
	}
	v.wantVoucher(t, "a seal of the mirror", v.checkpoints[0], noVoucher)
}
