package ledgercmd

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/bizra/bizra/cmd/bizra/internal/trust"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/audit"
)

func TestAudit_ReportsRestart(t *testing.T) {
	before := fsmtest.New(4, 1)
	after := before.Without("c", "d").Next(fsmtest.Stricter)

	for name, c := range map[string]struct {
		trusted, active *federation.Document
		fault           error
		isReported      bool
	}{
		"no restart":                 {before.Document, before.Document, nil, false},
		"the latest document":        {after.Document, after.Document, nil, true},
		"no trusted document":        {nil, after.Document, nil, true},
		"a conflict with past audit": {after.Document, nil, errors.New("a different ledger"), true},
	} {
		var out strings.Builder
		newAuditReport(&audit.Report{Document: c.active}, nil, c.trusted, c.fault).writeTo(&out)
		if strings.Contains(out.String(), "restarted without a quorum in version 2") != c.isReported {
			t.Errorf("%s: got %q, want a restart: %t", name, out.String(), c.isReported)
		}
	}
}

func TestShowAudit_FailsIfAnalysisDiffers(t *testing.T) {
	for result, want := range map[string]error{
		leaderanalysis.Confirmed:   nil,
		leaderanalysis.Unavailable: nil,
		leaderanalysis.OtherGuard:  trust.ErrNotConfirmed,
	} {
		cmd := newCmdAudit()
		cmd.SetOut(io.Discard)
		found := &audit.Report{Calls: &audit.Calls{Analyses: map[string]int64{result: 1}}}
		if err := showAudit(cmd, found, nil, nil, nil); !errors.Is(err, want) {
			t.Errorf("an analysis that is %q gives %v, want %v", result, err, want)
		}
	}
}
