package verify_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// readmit returns version 2 of a document, in which region a has kept only its first entries.
func readmit(fed *fsmtest.Federation, kept int64) *federation.Document {
	return fed.Next(func(d *federation.Document) {
		d.Regions[0].Generation = 2
		d.Regions[0].Keeps = federation.LedgerPrefix{Entries: kept, Root: [32]byte{1}}
	}).Document
}

func TestFindDrop_ReportsOnlyEntryThatWasNotKept(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, step := r.Session("alice", "s")
	bundle := check.Must(r.Bundle(r.Seal(), step.Index, "").Marshal())

	want := &verify.Readmission{Region: "a", Version: 2, Kept: step.Index, Dropped: true}
	check.Equal(t, verify.FindDrop(bundle, readmit(r.Fed, step.Index)), want)
	check.Equal(t, verify.FindDrop(bundle, readmit(r.Fed, step.Index+1)), nil)

	withoutRegion := readmit(r.Fed, step.Index)
	withoutRegion.Regions = withoutRegion.Regions[1:]
	check.Equal(t, verify.FindDrop(bundle, withoutRegion), nil)
}

func TestReadmission_DoesNotApplyToChildEntry(t *testing.T) {
	parent, child := fsmtest.New(4, 1), fsmtest.NewChild("shop", 1)
	r := testregion.New(t, child.Federation, "a")
	_, step := r.Session("alice", "s")
	bundle := check.Must(testregion.Anchor(t, parent, child, r.Bundle(r.Seal(), step.Index, "")).Marshal())
	trust := check.Must(verify.NewTrust(parent.Document.Canonical(), ""))
	report := check.Must(trust.VerifyOf(bundle, "test/a > shop > shop/a"))

	// The parent's region has the same name as the child's.
	readmitted := readmit(parent, 1)
	check.Equal(t, verify.FindDrop(bundle, readmitted), nil)
	check.Equal(t, verify.FindReadmission(bundle, report, []*federation.Document{readmitted}), nil)
}

func TestFindReadmission_IgnoresDocumentsOfAncestor(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	_, step := r.Session("alice", "s")
	bundle := r.Bundle(r.Seal(), step.Index, "")
	report := certificate.VerifyBundleOf(check.Must(bundle.Marshal()), r.Document(), "")
	bundle.Documents = []entry.Adoption{{Document: readmit(r.Fed, 1).Canonical()}}
	withDocuments := check.Must(bundle.Marshal())

	want := &verify.Readmission{Region: "a", Version: 2, Kept: 1, Dropped: true}
	check.Equal(t, verify.FindReadmission(withDocuments, report, nil), want)

	report.Above = 1
	check.Equal(t, verify.FindReadmission(withDocuments, report, nil), nil)
}
