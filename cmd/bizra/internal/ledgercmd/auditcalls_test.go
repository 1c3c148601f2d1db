package ledgercmd

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/storage/callreport"
)

func TestAStatementDoesNotCountASnapshotAsExecuted(t *testing.T) {
	sources := map[string]*backup.Contents{
		"a stopped node": nil,
		"a backup":       {First: 256, ReplayedFrom: 327},
	}
	want := []string{
		"region eu of acme: 8 entries executed again, 0 of them by earlier audits; 1 certificates checked",
		"the replay begins at a snapshot: it lacks entries 0 to 255, and those up to 326 were only compared with " +
			"the certificate",
	}

	for name, contents := range sources {
		result := recovery.AuditedCalls{
			Report:   audit.Report{Federation: "acme", Region: "eu", Entries: 335, Resumed: 327, Certificates: 1},
			Contents: contents,
			Coverage: &callreport.Coverage{FirstEntry: 256, LastEntry: 334},
		}

		report := newListReport(&result, nil)
		if got := statementOf(result.Coverage, &report)[:len(want)]; !slices.Equal(got, want) {
			t.Errorf("the statement for %s begins with %q, want %q", name, got, want)
		}
	}
}
