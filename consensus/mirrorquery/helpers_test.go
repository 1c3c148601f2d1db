package mirrorquery

import (
	"crypto/ed25519"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// testVoter is a voter in region c, with a mirror of b that has three checkpoints.
type testVoter struct {
	*Service

	own         *testregion.Region
	mirror      *fsm.Machine
	checkpoints []*checkpoint.Checkpoint
}

// vote casts the region's first vote.
func (v *testVoter) vote(t testing.TB, point *checkpoint.Checkpoint) {
	note, err := checkpoint.Sign(point, v.own.Fed.LogKeys["b"])
	if err != nil {
		t.Fatal(err)
	}
	v.own.Apply(fsm.EncodeVote("b", point.Document, note, nil))
}

func (v *testVoter) wantVoucher(t *testing.T, name string, point *checkpoint.Checkpoint, want certificate.Basis) {
	t.Helper()
	if got := v.voucherBasisUnder(t, v.own.Document(), point); got != want {
		t.Errorf("%s: got a voucher with the basis %q, want %q", name, got, want)
	}
}

func (v *testVoter) voucherBasisUnder(t *testing.T, doc *federation.Document, point *checkpoint.Checkpoint) certificate.Basis {
	t.Helper()
	res, err := v.signVoucher(t.Context(), &request{Checkpoint: point.Body(), Version: doc.Version})
	if err != nil {
		return noVoucher
	}

	public := v.own.Fed.Cosign["c"].Public()
	if !ed25519.Verify(public[:], certificate.VoucherText(doc, res.Basis, point), res.Signature) {
		t.Errorf("the voucher is not valid under version %d", doc.Version)
	}
	return res.Basis
}

func newTestVoter(t testing.TB) *testVoter {
	origin := testregion.NewShortHistory(t, "b")
	v := &testVoter{own: testregion.New(t, origin.Fed, "c"), mirror: origin.Machine}
	for sessions := range 3 {
		v.checkpoints = append(v.checkpoints, origin.CertifyNextDay(1+sessions).Checkpoint())
	}

	v.Service = &Service{Region: "c", CosignKey: func() (pci.Signer, error) { return v.own.Fed.Cosign["c"], nil }}
	v.Read = func(region string, read func(*fsm.View) error) error {
		switch {
		case region == "c":
			return fsm.WithView(v.own.Machine, read)
		case v.mirror == nil:
			return fsm.ErrNoState
		}
		return fsm.WithView(v.mirror, read)
	}
	return v
}

const noVoucher certificate.Basis = ""
