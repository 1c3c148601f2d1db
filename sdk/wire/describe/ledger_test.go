package describe_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

func TestFinality(t *testing.T) {
	index := new(int64(1))
	for want, receipt := range map[string]outcome.Receipt{
		"signed by a quorum of regions":                 {Index: index, Finality: outcome.FinalityAttested},
		"anchored up to the root federation":            {Index: index, Finality: wire.FinalityRoot},
		"region eu; duplicate of an earlier submission": {Index: index, Region: "eu", Repeated: true},
		"has recorded that the call is held":            {Index: index, Details: outcome.Details{Verdict: outcome.Held}},
	} {
		if got := describe.Finality(&receipt); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want %q at its end", got, want)
		}
	}
}
