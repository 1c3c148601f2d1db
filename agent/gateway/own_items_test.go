package gateway

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestOwnItems_OnlyTheirTokenMaySendThemBack(t *testing.T) {
	const search = `{"type":"web_search_call","id":"ws_1"},{"type":"code_interpreter_call","id":"ci_1","container_id":"cntr_1"},` +
		`{"type":"message","role":"assistant","content":[{"annotations":[{"container_id":"cntr_2","file_id":"cfile_1"}]}]}`
	const replay = `{"model":"m","input":[` + search + `]}`
	h, _ := newSingleBackendHarness(t, respondWith(http.StatusOK, `{"output":[`+search+`]}`))

	h.expectStatus(http.StatusForbidden, "/v1/responses", replay)
	h.expectStatus(http.StatusOK, "/v1/responses", `{"model":"m","input":"search"}`)
	h.expectStatus(http.StatusOK, "/v1/responses", replay)

	h.clients.Clear() // as after a restart
	h.expectStatus(http.StatusOK, "/v1/responses", replay)
	h.expectStatus(http.StatusForbidden, "/v1/responses", replay, HeaderToken, h.newToken(""))
}

func TestOwnItems_DropsOldestAndTornDigests(t *testing.T) {
	path := filepath.Join(t.TempDir(), "items")
	oldest, latest := digestOfItem("oldest"), digestOfItem("latest")
	stored := slices.Concat(oldest[:], make([]byte, itemsKept*itemDigestBytes), latest[:], []byte("torn"))
	check.NoError(t, os.WriteFile(path, stored, 0o600))

	(&ownItems{path: path}).add("new")

	items := &ownItems{path: path}
	check.Equal(t, []bool{items.has("oldest"), items.has("latest"), items.has("new")}, []bool{false, true, true})
}
