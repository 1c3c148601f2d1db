package federation_test

import (
	"encoding/base64"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
)

func TestCosignersHaveWholeSignatures(t *testing.T) {
	const timeBytes, each = 8, 96
	for listBytes, valid := range map[int]bool{
		0: false, each: true, each + 1: false,
		each * federation.OperatorsMax: true, each * (federation.OperatorsMax + 1): false,
	} {
		text := base64.StdEncoding.EncodeToString(make([]byte, timeBytes+listBytes))
		if _, err := federation.ParseCosigners(text); (err == nil) != valid {
			t.Errorf("ParseCosigners with %d bytes of signatures: %v, want valid: %t", listBytes, err, valid)
		}
	}
}

func TestCosignaturesAreValidForALimitedTime(t *testing.T) {
	const skew, life = 5 * 60_000, federation.CosignedMillisMax
	c := federation.Cosigners{AtMillis: 1 << 40}
	for age, want := range map[int64]bool{-skew - 1: true, -skew: false, life: false, life + 1: true} {
		if got := c.Expired(c.AtMillis + age); got != want {
			t.Errorf("Expired at an age of %d ms = %t, want %t", age, got, want)
		}
	}
}

func TestNobodySignsForAnUnknownRegion(t *testing.T) {
	f := fsmtest.New(1, 1)
	doc := f.Document
	proof := f.Operator("a", 1).Sign(action.RegionRules, map[string]any{}, "")
	cosigners := &federation.Cosigners{Signatures: make([]federation.OperatorSignature, 1)}
	endorsement := federation.Endorsement{Region: "z"}

	for check, accepts := range map[string]bool{
		"CheckOperators":   doc.CheckOperators("z", proof, nil) == nil,
		"Cosigned":         len(doc.Cosigned("z", action.RegionRules, proof.Payload.Data, cosigners)) > 0,
		"CheckEndorsement": doc.CheckEndorsement(federation.Vote{}, &endorsement) == nil,
		"SignedReport":     doc.SignedReport("z", [32]byte{}, []federation.Endorsement{endorsement}),
	} {
		if accepts {
			t.Errorf("%s accepts a region that the document lacks, want a refusal", check)
		}
	}
}

func TestReportHasOnlyTheSignatureOfItsRegion(t *testing.T) {
	f := fsmtest.New(2, 1)
	digest := [32]byte{1}
	by := func(name, key string) federation.Endorsement {
		return federation.Endorsement{Region: name, Signature: fsmtest.Sign(f.Cosign[key], f.Document.ReportText(digest))}
	}

	for _, c := range []struct {
		name string
		list []federation.Endorsement
		want bool
	}{
		{"its signature", []federation.Endorsement{by("a", "a")}, true},
		{"no signature", nil, false},
		{"a second signature", []federation.Endorsement{by("a", "a"), by("b", "b")}, false},
		{"another name", []federation.Endorsement{by("b", "a")}, false},
		{"another key", []federation.Endorsement{by("a", "b")}, false},
	} {
		if got := f.Document.SignedReport("a", digest, c.list); got != c.want {
			t.Errorf("SignedReport with %s = %t, want %t", c.name, got, c.want)
		}
	}
}

func TestRegionsDecideOnlyTheNextVersion(t *testing.T) {
	f := fsmtest.New(1, 1)
	for version, valid := range map[int64]bool{1: false, 2: true, 3: false} {
		text := f.Document.VoteText(federation.Vote{Version: version, Round: 1, Commit: true})
		signed := []federation.Endorsement{{Region: "a", Signature: fsmtest.Sign(f.Cosign["a"], text)}}
		err := f.Document.CheckDecision(&federation.Decision{Version: version, Round: 1, Endorsements: signed})
		if (err == nil) != valid {
			t.Errorf("a decision about version %d under version 1: %v, want valid: %t", version, err, valid)
		}
	}
}

func TestOperatorsLeaveWithoutTheRecoveryKey(t *testing.T) {
	f := fsmtest.New(2, 1)
	f.Document.Regions[0].RecoveryKey = federation.Key{1}
	next := f.Next(func(d *federation.Document) { d.RemoveRegion("a") })

	proof := f.Operator("a", 1).Sign(action.FederationApprove, map[string]any{}, "")
	if err := f.Document.CheckOperators("a", proof, next.Document); err != nil {
		t.Errorf("an operator approves the removal of their region: %v, want no error", err)
	}
}
