package certificate_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

func signVoucher(fed *fsmtest.Federation, region string, basis certificate.Basis, of *checkpoint.Checkpoint) certificate.Voucher {
	signature := fsmtest.Sign(fed.Cosign[region], certificate.VoucherText(fed.Document, basis, of))
	return certificate.Voucher{Region: region, Basis: basis, Signature: signature[:]}
}

func staticVoucherSource(vouchers ...certificate.Voucher) certificate.FetchVouchers {
	return func(_ int64, _ *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		for _, v := range vouchers {
			take(v)
		}
	}
}

func TestVouchers_RequiredAfterKeyChange(t *testing.T) {
	const size = 7
	one, two, four, seven := fsmtest.New(1, 1), fsmtest.New(2, 1), fsmtest.New(4, 1), fsmtest.New(7, 1)
	without := func(name string) *fsmtest.Federation {
		return four.Next(func(d *federation.Document) { d.RemoveRegion(name) })
	}

	for _, c := range []struct {
		what             string
		first, latest    *fsmtest.Federation // a quorum of first has certified a checkpoint of region a
		voter            string
		lastVote         int64
		active, previous string // the regions that vouch, one letter each
		trusted          bool
	}{
		{"the same keys", four, four.Next(fsmtest.Stricter), "", 0, "", "", true},
		{"a reader", four, withNewKeys(four, "d"), "", 0, "abc", "", false},
		{"signers that still have their keys", four, withNewKeys(four, "d"), "d", 1, "", "", false},
		{"f+1 active", four, withNewKeys(four, "b"), "d", 1, "ab", "", true},
		{"f+1 active, after a vote", four, withNewKeys(four, "b"), "d", 2, "ab", "", true},
		{"f+1 active, and a voter that lags", four, withNewKeys(four, "b"), "d", 1, "ab", "b", true},
		{"one region three times", four, withNewKeys(four, "b"), "d", 1, "aa", "a", false},
		{"a liar and a deceived region", four, withNewKeys(four, "b"), "d", 1, "a", "b", false},
		{"a liar and the deceived voter", four, withNewKeys(four, "b"), "d", 1, "a", "d", false},
		{"2f+1 previous", four, withNewKeys(four, "b"), "d", 1, "", "bcd", true},
		{"f active of seven", seven, withNewKeys(seven, "b"), "g", 1, "ab", "cd", false},
		{"f+1 active of seven", seven, withNewKeys(seven, "b"), "g", 1, "abc", "", true},
		{"2f+1 of seven", seven, withNewKeys(seven, "b"), "g", 1, "ab", "cde", true},
		{"the own region and the origin", seven, withNewKeys(seven, "b"), "g", 1, "ag", "", true},
		{"the own region alone", seven, withNewKeys(seven, "b"), "g", 1, "g", "", false},
		{"a voter that has left", four, without("d"), "d", 1, "abc", "", false},
		{"an origin that has left", four, without("a"), "d", 1, "bcd", "", false},
		{"the second region", one, withNewRegion(one), "b", 0, "a", "", true},
		{"the second region, without a voucher", one, withNewRegion(one), "b", 0, "", "", false},
		{"the second region, after its first vote", one, withNewRegion(one), "b", 2, "a", "", false},
		{"the second region, after its own new keys", one, withNewKeys(withNewRegion(one), "b"), "b", 0, "a", "", false},
		{"the second region, after new keys of the origin", two, withNewKeys(two, "a"), "b", 1, "a", "", false},
		{"the third region", two, withNewRegion(two), "c", 0, "a", "b", true},
		{"the third region, from the first region alone", one, withNewRegion(withNewRegion(one)), "c", 0, "a", "", false},
		{"a readmitted origin that keeps the entries", four, withReadmission(four, "a", size), "d", 1, "bc", "", true},
		{"a readmitted origin that keeps fewer", four, withReadmission(four, "a", size-1), "d", 1, "bcd", "", false},
		{"a readmitted origin that still has more", four, withReadmission(four, "a", size-1), "d", 1, "ab", "", true},
	} {
		point := newCheckpoint(c.first, "a", size)
		var vouchers []certificate.Voucher
		for region := range strings.SplitSeq(c.active, "") {
			vouchers = append(vouchers, signVoucher(c.latest, region, certificate.ActiveKeys, point))
		}
		for region := range strings.SplitSeq(c.previous, "") {
			vouchers = append(vouchers, signVoucher(c.latest, region, certificate.PreviousKeys, point))
		}

		client := certificate.NewClient(c.latest.Document)
		client.ForVote(c.voter, c.lastVote, staticVoucherSource(vouchers...))

		_, err := client.Verify(testregion.Certify(t, c.first, point))
		if (err == nil) != c.trusted || err != nil && !errors.Is(err, certificate.ErrRetired) {
			t.Errorf("%s: got %v, want it trusted: %t, or else ErrRetired", c.what, err, c.trusted)
		}
	}
}

func TestVouchers_IgnoredIfInvalid(t *testing.T) {
	first := fsmtest.New(4, 1)
	latest := withNewKeys(first, "b")
	point := newCheckpoint(first, "a", 7)

	retired := *latest
	retired.Cosign = first.Cosign
	upgraded := signVoucher(latest, "c", certificate.PreviousKeys, point)
	upgraded.Basis = certificate.ActiveKeys

	for what, invalid := range map[string]certificate.Voucher{
		"a retired key":       signVoucher(&retired, "b", certificate.ActiveKeys, point),
		"an earlier document": signVoucher(first, "c", certificate.ActiveKeys, point),
		"a forged document":   signVoucher(withNewKeys(first, "a"), "c", certificate.ActiveKeys, point),
		"another checkpoint":  signVoucher(latest, "c", certificate.ActiveKeys, newCheckpoint(first, "a", 8)),
		"another basis":       upgraded,
		"an unknown basis":    signVoucher(latest, "c", "older", point),
		"an unknown region":   {Region: "z", Basis: certificate.ActiveKeys},
		"no signature":        {Region: "c", Basis: certificate.ActiveKeys},
	} {
		client := certificate.NewClient(latest.Document)
		client.ForVote("d", 1, staticVoucherSource(signVoucher(latest, "a", certificate.ActiveKeys, point), invalid))

		err := client.VerifyState(point)
		if unvouched, ok := errors.AsType[*certificate.UnvouchedError](err); !ok || len(unvouched.Regions) != 1 {
			t.Errorf("a voucher with %s: got %v, want only that of region a to count", what, err)
		}
	}
}

func TestVouchers_ForgedOneDoesNotConfirmRetiredCertificate(t *testing.T) {
	first := fsmtest.New(4, 1)
	latest := withNewKeys(first, "b")
	point := newCheckpoint(first, "a", 7)

	for signer, want := range map[string]error{"b": nil, "a": certificate.ErrRetired} {
		ofB := signVoucher(latest, signer, certificate.ActiveKeys, point)
		ofB.Region = "b"
		client := certificate.NewClient(latest.Document)
		client.ForVote("d", 1, staticVoucherSource(signVoucher(latest, "a", certificate.ActiveKeys, point), ofB))

		if _, err := client.Verify(testregion.Certify(t, first, point)); !errors.Is(err, want) {
			t.Errorf("Verify with b's voucher signed by %s: %v, want %v", signer, err, want)
		}
	}
}
