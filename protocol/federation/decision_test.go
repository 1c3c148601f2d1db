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
