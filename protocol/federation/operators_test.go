package federation_test

import (
	"encoding/base64"
	"errors"
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzCosigners checks that parsed signatures are formatted the same way.
func FuzzCosigners(f *testing.F) {
	one := federation.Cosigners{AtMillis: 1 << 40, Signatures: make([]federation.OperatorSignature, 1)}
	f.Add(one.String())
	f.Add((&federation.Cosigners{AtMillis: -1, Signatures: make([]federation.OperatorSignature, federation.OperatorsMax)}).String())
	f.Add(one.String()[1:])
	f.Fuzz(func(t *testing.T, text string) {
		c, err := federation.ParseCosigners(text)
		if err != nil {
			return
		}
		if n := len(c.Signatures); n == 0 || n > federation.OperatorsMax || c.String() != text {
			t.Fatalf("%q is read as %d signatures, and written as %q", text, n, c)
		}
	})
}

func TestParseCosigners_RequiresWholeSignatures(t *testing.T) {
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

func TestCosigners_Expire(t *testing.T) {
	const skew, life = 5 * 60_000, federation.CosignedMillisMax
	c := federation.Cosigners{AtMillis: 1 << 40}
	for age, want := range map[int64]bool{-skew - 1: true, -skew: false, life: false, life + 1: true} {
		if got := c.Expired(c.AtMillis + age); got != want {
			t.Errorf("Expired at an age of %d ms = %t, want %t", age, got, want)
		}
	}
}

func TestSignatureChecks_RejectUnknownRegion(t *testing.T) {
	f := fsmtest.New(1, 1)
	doc := f.Document
	proof := f.Operator("a", 1).Sign(action.RegionRules, map[string]any{}, "")
	cosigners := &federation.Cosigners{Signatures: make([]federation.OperatorSignature, 1)}
	endorsement := federation.Endorsement{Region: "z"}

	for check, accepts := range map[string]bool{
		"CheckOperators":   doc.CheckOperators("z", proof, nil) == nil,
		"Cosigned":         len(doc.ValidCosigners("z", action.RegionRules, proof.Payload.Data, cosigners)) > 0,
		"CheckEndorsement": doc.CheckEndorsement(federation.Vote{}, &endorsement) == nil,
		"SignedReport":     doc.IsReportSigned("z", [32]byte{}, []federation.Endorsement{endorsement}),
	} {
		if accepts {
			t.Errorf("%s accepts a region that the document lacks, want a refusal", check)
		}
	}
}

func TestCheckOperators_AllowsLeavingWithoutRecoveryKey(t *testing.T) {
	f := fsmtest.New(2, 1)
	f.Document.Regions[0].RecoveryKey = federation.Key{1}
	next := f.Next(func(d *federation.Document) { d.RemoveRegion("a") })

	proof := f.Operator("a", 1).Sign(action.FederationApprove, map[string]any{}, "")
	if err := f.Document.CheckOperators("a", proof, next.Document); err != nil {
		t.Errorf("an operator approves the removal of their region: %v, want no error", err)
	}
}

func TestCheckOperators_CountsDuplicateSignerOnce(t *testing.T) {
	second, third := fsmtest.Key("second"), fsmtest.Key("third")
	f := fsmtest.New(1, 1)
	doc := f.Document
	doc.Regions[0].Operators = append(doc.Regions[0].Operators, second.Public(), third.Public())
	doc.Regions[0].OperatorsNeeded = 3

	for last, enough := range map[string]bool{"second": false, "third": true} {
		data := map[string]any{}
		if err := doc.Cosign("a", action.RegionRules, data, &federation.Cosigners{}, second, fsmtest.Key(last)); err != nil {
			t.Fatal(err)
		}
		proof := f.Operator("a", 1).Sign(action.RegionRules, data, "")
		if err := doc.CheckOperators("a", proof, nil); (err == nil) != enough {
			t.Errorf("with the cosigners second and %s: %v; want enough operators: %t", last, err, enough)
		}
	}
}

func TestValidCosigners_IgnoresForgedSignature(t *testing.T) {
	f := fsmtest.New(1, 1, fsmtest.TwoOperators)
	bob, eve := fsmtest.Key("a-bob"), fsmtest.Key("a-eve")
	data, cosigners := map[string]any{}, &federation.Cosigners{}
	check.NoError(t, f.Document.Cosign("a", action.RegionRules, data, cosigners, fsmtest.Impostor(bob), eve))
	value, err := pci.FromGo(data)
	check.NoError(t, err)

	got := f.Document.ValidCosigners("a", action.RegionRules, value, cosigners)
	if want := []federation.Key{eve.Public()}; !slices.Equal(got, want) {
		t.Errorf("ValidCosigners = %v, want only %v", got, want)
	}
}

func TestCheckOperators_IgnoresForgedCosigner(t *testing.T) {
	f := fsmtest.New(1, 1, fsmtest.TwoOperators)
	bob := fsmtest.Key("a-bob")

	for cosigner, want := range map[pci.Signer]error{bob: nil, fsmtest.Impostor(bob): federation.ErrTooFewOperators} {
		data := map[string]any{}
		check.NoError(t, f.Document.Cosign("a", action.RegionRules, data, &federation.Cosigners{}, cosigner))
		proof := f.Operator("a", 1).Sign(action.RegionRules, data, "")
		if err := f.Document.CheckOperators("a", proof, nil); !errors.Is(err, want) {
			t.Errorf("CheckOperators with a cosigner of type %T: %v, want %v", cosigner, err, want)
		}
	}
}
