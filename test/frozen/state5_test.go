package frozen_test

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/bizra/bizra/node/recovery"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/audit"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/storage/backup"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/corpus"
)

const state5 = "../state-5/"

func TestState5_IsUnchanged(t *testing.T) {
	sum := sha256.New()
	for _, name := range []string{"backup.tar.gz", "federation.json", "two-approvers.json"} {
		sum.Write(corpus.Read(t, state5+name))
	}
	check.Equal(t, fmt.Sprintf("%x", sum.Sum(nil)), "2ab420f97851470a9d5db35a40ef717c84428c9ed9efce13f44dcc3f9817cbb4")
}

// The audit fails unless the replay reaches the certified state.
func TestState5_BackupReplays(t *testing.T) {
	report, _, err := recovery.Audit(t.Context(), t.TempDir(), audit.Config{
		Source:   backup.Dir(corpus.Extract(t, state5+"backup.tar.gz")),
		Document: check.Must(federation.Parse(corpus.Read(t, state5+"federation.json"))),
	})
	check.NoError(t, err)
	check.Equal(t, report.Attested.Checkpoint.Size, int64(451))
}

func TestState5_BundleNamesBothApprovers(t *testing.T) {
	trust := check.Must(verify.NewTrust(corpus.Read(t, state5+"federation.json"), ""))
	approved, err := trust.Verify(corpus.Read(t, state5+"two-approvers.json"))
	check.NoError(t, err)
	check.Equal(t, approved.Approval.Person, "gil")
	check.Equal(t, len(outcome.Signers(approved.Entry.Outcome.Ruling.Also)), 1)
}
