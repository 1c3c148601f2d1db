package accounting_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
)

func TestSweep_DeletesRestoredReputation(t *testing.T) {
	c := fsmrig.NewCaller(t, fsmtest.ShortHistory)
	c.ReportDenials(1)
	before := len(c.Records("Sreputation/"))

	for range 5 {
		c.SealAndCertify()
		c.Now += fsmrig.Day
		c.MustAllow(nil)
	}
	if after := len(c.Records("Sreputation/")); before != 1 || after != 0 {
		t.Errorf("the state had %d reputations and has %d after five days, want 1 and 0", before, after)
	}
}
