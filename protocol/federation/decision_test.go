package federation_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

func TestSignedReport_RequiresOnlyOwnSignature(t *testing.T) {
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
		if got := f.Document.IsReportSigned("a", digest, c.list); got != c.want {
			t.Errorf("SignedReport with %s = %t, want %t", c.name, got, c.want)
		}
	}
}

func TestCheckDecision_AcceptsOnlyNextVersion(t *testing.T) {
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

func TestCheckDecision_RejectsForgedEndorsement(t *testing.T) {
	f := fsmtest.New(4, 1)
	text := f.Document.VoteText(federation.Vote{Version: 2, Round: 1, Commit: true})

	// Regions a, b and c endorse the vote, with the keys of these regions.
	for keys, valid := range map[[3]string]bool{
		{"a", "b", "c"}: true, {"d", "b", "c"}: false, {"a", "d", "c"}: false, {"a", "b", "d"}: false,
	} {
		decision := &federation.Decision{Version: 2, Round: 1}
		for i, region := range []string{"a", "b", "c"} {
			signature := fsmtest.Sign(f.Cosign[keys[i]], text)
			decision.Endorsements = append(decision.Endorsements, federation.Endorsement{Region: region, Signature: signature})
		}
		if err := f.Document.CheckDecision(decision); (err == nil) != valid {
			t.Errorf("a decision signed with the keys of %v: %v, want valid: %t", keys, err, valid)
		}
	}
}
