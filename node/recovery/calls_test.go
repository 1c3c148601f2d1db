package recovery

import (
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/callreport"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCallAudit_ReportsPrunedRange(t *testing.T) {
	check.E2E(t)

	voter, archive := newPrunedVoter(t)
	foreign := fsmtest.NewSeeded("foreign", 1, 1).Document
	scratch := t.TempDir()

	firstEntry := func(name, dataDir string, source audit.Source) int64 {
		t.Helper()
		list := CallAudit{
			Audit:   audit.Config{Source: source, Document: voter.Document},
			DataDir: dataDir,
			Scratch: scratch,
			List:    callreport.Config{Progress: func(int64, int64) {}},
			Visit:   func(*wire.Call) error { return nil },
		}
		result, err := list.Run(t.Context())
		if err != nil || result.Coverage.LastEntry != result.Report.Attested.Checkpoint.Size-1 {
			t.Fatalf("%s: %+v, %v; want a list that ends at the certificate", name, result.Coverage, err)
		}

		list.Audit.Document = foreign
		if forged, err := list.Run(t.Context()); err == nil || forged.Coverage != nil {
			t.Errorf("%s is listed, although the trusted document does not vouch for it", name)
		}
		return result.Coverage.FirstEntry
	}

	if first := firstEntry("the archive", "", archive); first != 0 {
		t.Errorf("the list of the archive begins at entry %d, want 0", first)
	}
	if firstEntry("the stopped voter", voter.DataDir(), nil) == 0 {
		t.Error("the list of a pruned disk claims to begin at entry 0")
	}

	check.NoError(t, os.RemoveAll(string(archive)), voter.Up(t.Context()))
	node, err := client.New(client.Config{URLs: []string{voter.URL}})
	check.NoError(t, err)
	defer node.Close()

	if firstEntry("the running voter", "", node) == 0 {
		t.Error("the list of a pruned node without an archive claims to begin at entry 0")
	}

	if left, err := os.ReadDir(scratch); len(left) > 0 || err != nil {
		t.Errorf("the audits have left %v (%v), which may have arguments", left, err)
	}
}
