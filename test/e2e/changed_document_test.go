package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/test/kit/check"
)

func TestChangedDocument_StopsNodeUntilRestored(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter := r.Voters[0]
	voter.Stop()

	path := filepath.Join(voter.DataDir, datadir.FileDocument)
	original := check.Must(os.ReadFile(path))
	changed := strings.Replace(string(original), `"history_days":30`, `"history_days":31`, 1)
	check.NoError(t, os.WriteFile(path, []byte(changed), 0o600))

	const advice = "restore it from a copy"
	_, said, code := r.Bizra("node", "--data-dir", voter.DataDir, "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0")
	if code != 6 || !strings.Contains(said, advice) {
		t.Errorf("the node ended with %d and said %q, want 6 and %q", code, said, advice)
	}
	if said, _, _ := r.Bizra("doctor", "--data-dir", voter.DataDir); !strings.Contains(said, advice) {
		t.Errorf("doctor said %q, want %q", said, advice)
	}

	check.NoError(t, os.WriteFile(path, original, 0o600))
	voter.Start()
	voter.AwaitReady()
}
