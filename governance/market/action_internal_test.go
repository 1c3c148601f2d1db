package market

import (
	"errors"
	"testing"
)

// The market reads only the count in the head, so this test sets that instead of writing 2^17 records.
func TestApply_EnforcesHoldersMax(t *testing.T) {
	rules := Rules{Supply: 1000 * Credit}
	rules.Capacity[CPU] = CapacityMax
	m, err := Bootstrap(NewInMemory(), rules, 0)
	if err != nil {
		t.Fatal(err)
	}

	m.head.Holders = HoldersMax - 1
	if _, err := m.Apply(0, Actor{Owner: "last"}, Issue{CPU, 1, ValueMax}); err != nil {
		t.Fatalf("holder %d: %v", HoldersMax, err)
	}

	before := m.Shares(CPU)
	_, err = m.Apply(0, Actor{Owner: "one more"}, Issue{CPU, 1, ValueMax})
	if refusal, ok := err.(*RefusedError); !ok || refusal.Reason != ReasonHoldersMax { //nolint:errorlint // the documentation promises this type
		t.Errorf("holder %d: %v", HoldersMax+1, err)
	}
	if m.Shares(CPU) != before {
		t.Error("a refused step changed the number of holders")
	}
}

func TestApply_EnforcesLicensesTotalMax(t *testing.T) {
	rules := Rules{Supply: 1000 * Credit}
	rules.Capacity[CPU] = CapacityMax
	m, err := Bootstrap(NewInMemory(), rules, 0)
	if err != nil {
		t.Fatal(err)
	}

	m.head.Licenses = LicensesTotalMax - 1
	for i, want := range []Reason{"", ReasonLicensesTotalMax} {
		_, err := m.Apply(0, Actor{Owner: "one"}, Issue{CPU, 1, Credit})
		var refusal *RefusedError
		errors.As(err, &refusal)
		if want == "" && err != nil || want != "" && (refusal == nil || refusal.Reason != want) {
			t.Errorf("license %d: %v", LicensesTotalMax+i, err)
		}
	}

	if _, err := m.Apply(0, Actor{Owner: "one"}, Release{0}); err != nil || m.head.Licenses != LicensesTotalMax-1 {
		t.Errorf("%d licenses after one was released: %v", m.head.Licenses, err)
	}
}
