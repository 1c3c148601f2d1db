package market_test

import (
	"testing"

	"github.com/bizra/bizra/governance/market"
)

func TestResource_NamesRoundTrip(t *testing.T) {
	for r := range market.ResourceCount {
		text, err := r.MarshalText()
		var back market.Resource
		if err != nil || back.UnmarshalText(text) != nil || back != r {
			t.Errorf("%v becomes %q and %v (%v)", r, text, back, err)
		}
	}

	var r market.Resource
	if r.UnmarshalText([]byte("water")) != nil || r.String() != "resource(255)" || market.ResourceCount.String() != "resource(7)" {
		t.Errorf("a resource of a newer program is read as %v", r)
	}
}
