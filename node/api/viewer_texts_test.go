package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestAnAgentIsRefusedTheTextsOfAProofWithoutAReceipt(t *testing.T) {
	r, ids := markedRegion(t)
	cfg, _ := withRoles()
	s, _ := newServer(t, &fake{region: r}, cfg)

	w := visitor{peer: fsmtest.Key("agent-alice")}.ask(s, http.MethodGet, "/v1/proofs/"+ids[1]+"/attachments", "")
	const want = "this proof has no provider's receipt"
	if w.Code == http.StatusOK || !strings.Contains(w.Body.String(), want) {
		t.Errorf("asking for the texts of its own proof gives %d %s, want an error with %q", w.Code, w.Body, want)
	}
}
