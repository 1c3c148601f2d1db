package api_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestAttachments_DeniedToAgentWithoutProviderReceipt(t *testing.T) {
	r, ids := newMarkedRegion(t)
	cfg, _ := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)

	w := visitor{peer: fsmtest.Key("agent-alice")}.send(s, http.MethodGet, "/v1/proofs/"+ids[1]+"/attachments", "")
	const want = "this proof has no provider's receipt"
	if w.Code == http.StatusOK || !strings.Contains(w.Body.String(), want) {
		t.Errorf("asking for the attachments of its own proof gives %d %s, want an error with %q", w.Code, w.Body, want)
	}
}

func TestAttachments_AgentReadsOnlyProviderReceipt(t *testing.T) {
	r := testregion.New(t, fed, "a")
	alice, bob := fed.Agent("alice", r.Now), fed.Agent("bob", r.Now)
	operator := fed.Operator("a", r.Now)
	r.Accept(operator.Register("a", alice))
	r.Accept(operator.Register("a", bob))

	// The fake backend has the attachment "why" for each proof.
	proofWith := func(session, field, text string) string {
		digest, _ := (&attachment.Attachment{Text: text}).Digest()
		opened := r.Accept(alice.Sign("session.open", map[string]any{"region": "a", "session": session}, ""))
		meta := map[string]any{field: digest.Fields(), "description": "takes the next step of the work"}
		step := fsmtest.Transition(session, "active", "meta", meta)
		return hexOf(r.Accept(alice.Sign("session.transition", step, opened.Head)).Digest)
	}
	receipt, beside, record := proofWith("a", "receipt", "why"), proofWith("b", "receipt", "x"), proofWith("c", "note", "why")

	cfg, _ := configWithTokens()
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	for name, c := range map[string]struct {
		asker visitor
		proof string
		want  bool
	}{
		"its receipt":               {visitor{peer: alice.Key}, receipt, true},
		"a text beside its receipt": {visitor{peer: alice.Key}, beside, false},
		"its record":                {visitor{peer: alice.Key}, record, false},
		"another's receipt":         {visitor{peer: bob.Key}, receipt, false},
		"a record, as a reader":     {visitor{token: readerToken}, record, true},
	} {
		w := c.asker.send(s, http.MethodGet, "/v1/proofs/"+c.proof+"/attachments", "")
		if got := strings.Contains(w.Body.String(), `"why"`); got != c.want {
			t.Errorf("asking for %s gives %d %s, want the text: %t", name, w.Code, w.Body, c.want)
		}
	}
}

func TestAttachments_ReadsAreLogged(t *testing.T) {
	r := testregion.New(t, fed, "a")
	payment := r.Call(r.Enroll("alice", "acme"), "pay")

	var log bytes.Buffer
	cfg := configWithOriginLine()
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	cfg.CallIndex = newCallIndex(t, r)
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)

	id := fmt.Sprint(payment.Index)
	for _, path := range []string{
		"/v1/attachments", "/v1/proofs/" + id + "/attachments", "/v1/calls", "/v1/calls/" + id, "/v1/entries", "/v1/entries/" + id,
	} {
		log.Reset()
		visitor{token: readerToken}.send(s, http.MethodGet, path, "")
		if !regexp.MustCompile(`INFO msg="read attachments" name=\S*reader.* path=` + path + " ").Match(log.Bytes()) {
			t.Errorf("%s logs %q, want who has read attachments", path, &log)
		}
	}
}
