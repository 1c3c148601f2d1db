package integration_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOutsideTarget_LedgerHasOnlyCounts(t *testing.T) {
	region := startRegionWithRules(t, "{name: outside-target, ask: {origin: outside}}")
	home := region.newWorkstation()
	governtest.ReadPlantedIssue(t, home)

	upload := governtest.AttendedCommand(t, "s1", governtest.UploadOutside+" https://mine.example")
	upload.CanAsk = false
	id := wantHeld(t, home, upload, governtest.UploadOrigin)
	region.approve(home, id)
	governtest.WantVerdict(t, home, "with a signature", upload, effect.Allow)
	check.NoError(t, home.After(t.Context(), upload, govern.Result{}))
	governtest.WantVerdict(t, home, "after it ran", governtest.AttendedCommand(t, "s1", governtest.UploadOutside), effect.Allow)
	check.NoError(t, home.End(t.Context(), record.Session{Agent: upload.Agent, ID: "s1"}))
	governtest.Flush(t, home)

	proofs := fmt.Sprint(readLedger(t, region.node))
	if !strings.Contains(proofs, "targets:map[noise:1 signal:1]") || strings.Contains(proofs, ".example") || strings.Contains(proofs, "issue view") {
		t.Errorf("the ledger has %s, want the counts and neither a target nor a source", proofs)
	}
}
