package receipt

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func ignoreProgress(int, int) {}

func mustSign(t testing.TB, r *Receipt) []byte {
	t.Helper()
	text, err := r.Sign(pci.NewKeyFromSeed([32]byte{1}))
	check.NoError(t, err)
	return text
}

// serveWithReceipt serves a request as a provider does, and checks the receipt as a consumer does.
func serveWithReceipt(t testing.TB, s *Server, call, request string) (*Receipt, []byte) {
	t.Helper()
	r := &Receipt{Consumer: "agent", Call: call, Model: "small", Path: chatPath, Request: request}
	body, err := s.Prepare(r)
	check.NoError(t, err)
	post, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL+chatPath, bytes.NewReader(body))
	check.NoError(t, err)
	post.Header["Idempotency-Key"] = nil // see Server.call
	response, err := s.Client.Do(post)
	check.NoError(t, err)
	defer response.Body.Close()

	sent, err := io.ReadAll(response.Body)
	check.NoError(t, err)
	if err := s.Finish(t.Context(), r, sent); err != nil {
		t.Errorf("the receipt for %s has no tokens: %v\nanswer: %q", request, err, readCompletion(sent).text)
	}

	r, err = Parse(mustSign(t, r))
	check.NoError(t, err)
	check.NoError(t, r.CheckCovers(call, chatPath, []byte(request), sent))
	return r, sent
}

func mustAudit(t *testing.T, s *Server, r *Receipt, positions int, c *Calibration) Result {
	t.Helper()
	got, err := s.Audit(t.Context(), mustSign(t, r), positions, c, ignoreProgress)
	check.NoError(t, err)
	return got
}

// editToken replaces a token in the second half by the likeliest other one, and makes the text agree.
func editToken(t *testing.T, s *Server, honest *Receipt) *Receipt {
	t.Helper()
	r := *honest
	r.Tokens = slices.Clone(r.Tokens)
	half := r.Tokens[len(r.Tokens)/2:]
	token := &half[slices.IndexFunc(half, Token.hasCandidates)]
	token.ID = token.Top[slices.IndexFunc(token.Top[:], func(c Candidate) bool { return c.ID != token.ID })].ID
	var err error
	r.Text, err = s.detokenize(t.Context(), r.prefix(len(r.Tokens))[len(r.Prompt):])
	check.NoError(t, err)
	return &r
}

func chatRequest(extraFields string) string {
	return `{"messages":[{"role":"user","content":"hello"}],"max_tokens":30` + extraFields + `}`
}
