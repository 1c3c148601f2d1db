package calllog

import (
	"database/sql"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func newLogOf(t *testing.T, commands ...string) *Log {
	t.Helper()
	l := &Log{Home: must(homedir.Open(t.TempDir()))}
	t.Cleanup(l.Home.Close)
	for _, command := range commands {
		l.Home.Store.Log(&store.LogLine{ID: command, At: store.FormatTime(time.Now()), Command: command, Decision: effect.Allow})
	}
	return l
}

func changeStore(t *testing.T, l *Log, statement string) {
	t.Helper()
	db := must(sql.Open("sqlite", filepath.Join(l.Home.Dir, store.File)))
	defer db.Close()
	must(db.ExecContext(t.Context(), statement))
}

// listByKind returns the calls, and the first word of each event.
func listByKind(t *testing.T, l *Log) (calls []wire.Call, events []string) {
	t.Helper()
	for _, call := range must(l.List(t.Context(), wire.CallQuery{After: 1})).Calls {
		if call.IsEvent() {
			events = append(events, strings.Fields(call.Command)[0])
		} else {
			calls = append(calls, call)
		}
	}
	return calls, events
}

func deleteIndexChecksums(t *testing.T, l *Log) {
	t.Helper()
	check.NoError(t, os.Remove(filepath.Join(l.Home.Dir, datadir.FileCallIndex+"-sums")))
}

func TestLog_RebuildKeepsCallsAndReportsItself(t *testing.T) {
	l := newLogOf(t, "old", "recent")
	l.Home.Store.Log(&store.LogLine{ID: "recent", Result: "done", Ran: &store.Rewrite{Command: "rewritten"}})
	want, _ := listByKind(t, l)

	deleteIndexChecksums(t, l)
	calls, events := listByKind(t, l)
	check.Equal(t, calls, want)
	check.Equal(t, len(events), 0)

	changeStore(t, l, `DELETE FROM log WHERE line LIKE '%"old"%'; UPDATE log SET position = position + (40 << 20)`)
	deleteIndexChecksums(t, l)
	calls, events = listByKind(t, l)
	check.Equal(t, calls, want)
	check.Equal(t, events, []string{"built"})
}

func TestLog_MarksDamagedLines(t *testing.T) {
	l := newLogOf(t, "intact", "pay-900", "unreadable")
	changeStore(t, l, `UPDATE log SET line = replace(replace(line, '"command":"pay-900', '"command":"pay-800'), '"unreadable', '#')`)

	for range 2 {
		calls, events := listByKind(t, l)
		check.Equal(t, len(calls), 2)
		check.Equal(t, []bool{calls[0].Changed, calls[1].Changed}, []bool{false, true})
		check.Equal(t, events, []string{"found", "found"})
		deleteIndexChecksums(t, l)
	}
}
