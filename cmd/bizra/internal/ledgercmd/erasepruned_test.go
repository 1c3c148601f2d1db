package ledgercmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEraseWarnsOfPrunedCalls(t *testing.T) {
	for firstEntry, wantsWarning := range map[int64]bool{0: false, 256: true} {
		if notes := notesOfErasure(t, firstEntry); strings.Contains(notes, "are pruned") != wantsWarning {
			t.Errorf("on a node that begins at entry %d, erase says %q", firstEntry, notes)
		}
	}
}

// notesOfErasure returns what erase says about a call that the node does not have.
func notesOfErasure(t *testing.T, firstEntry int64) string {
	t.Helper()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/status" {
			http.NotFound(w, r)
			return
		}

		w.Header().Set("Content-Type", wire.MediaJSON)
		fmt.Fprintf(w, `{"ledger":{"size":300,"first":%d}}`, firstEntry)
	}))
	defer node.Close()

	region, err := client.New(client.Config{URLs: []string{node.URL}})
	check.NoError(t, err)
	defer region.Close()

	var notes strings.Builder
	cmd := newCmdErase()
	cmd.SetContext(t.Context())
	cmd.SetErr(&notes)

	t.Setenv("BIZRA_HOME", t.TempDir())
	opts := &eraseOptions{call: "65"}
	if err := opts.run(cmd, region, nil); err == nil {
		t.Error("erase succeeds for a call that the node does not have")
	}
	return notes.String()
}
