package doctorcmd

import (
	"database/sql"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestExplainDifferences_NamesDamageOnlyWithSign(t *testing.T) {
	home := check.Must(homedir.Open(t.TempDir()))
	defer home.Close()
	home.Store.Log(&store.LogLine{ID: "c1", At: store.FormatTime(time.Now()), Command: "pay-900"})
	path := filepath.Join(home.Dir, store.File)

	wantAdvice := func(severity wire.Severity, want string) {
		t.Helper()
		if got := explainDifferences(home, severity); !strings.Contains(got, want) {
			t.Errorf("the advice for a %s is %q, want %q in it", severity, got, want)
		}
	}
	wantAdvice(wire.SeverityFault, "find out who changed")
	wantAdvice(wire.SeverityWarning, "someone added them")

	db := check.Must(sql.Open("sqlite", path))
	defer db.Close()
	check.Must(db.ExecContext(t.Context(), `UPDATE log SET line = replace(line, 'pay-900', 'pay-800')`))
	wantAdvice(wire.SeverityFault, "a line fails its checksum")

	check.NoError(t, os.WriteFile(path+".damaged-1", nil, 0o600))
	wantAdvice(wire.SeverityFault, "the likely cause is damage")
	wantAdvice(wire.SeverityWarning, "calls.db.damaged-1")
}
