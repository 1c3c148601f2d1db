package receipt

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"testing"

	"github.com/bizra/bizra/pci"
)

func quiet(int, int) {}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sign(t testing.TB, r *Receipt) []byte {
	t.Helper()
	text, err := r.Sign(pci.NewKeyFromSeed([32]byte{1}))
	must(t, err)
	return text
}

// serve answers a request as a provider does, and checks the receipt as a consumer does.
func serve(t testing.TB, s *Server, call, request string) (*Receipt, []byte) {
	t.Helper()
	r := &Receipt{Consumer: "agent", Call: call, Model: "small", Path: chatPath, Request: request}
	body, err := s.Prepare(r)
	must(t, err)
	post, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.URL+chatPath, bytes.NewReader(body))
	must(t, err)
	post.Header["Idempotency-Key"] = nil // see Server.call
	response, err := s.Client.Do(post)
	must(t, err)
	defer response.Body.Close()

	sent, err := io.ReadAll(response.Body)
	must(t, err)
	if err := s.Finish(t.Context(), r, sent); err != nil {
		t.Errorf("the receipt for %s has no tokens: %v\nanswer: %q", request, err, readAnswer(sent).text)
	}

	r, err = Parse(sign(t, r))
	must(t, err)
	must(t, r.Covers(call, chatPath, []byte(request), sent))
	return r, sent
}

func audit(t *testing.T, s *Server, r *Receipt, positions int, c *Calibration) Result {
	t.Helper()
	got, err := s.Audit(t.Context(), sign(t, r), positions, c, quiet)
	must(t, err)
	return got
}

// editToken replaces a token in the second half by the likeliest other one, and makes the text agree.
func editToken(t *testing.T, s *Server, honest *Receipt) *Receipt {
	t.Helper()
	r := *honest
	r.Tokens = slices.Clone(r.Tokens)
	half := r.Tokens[len(r.Tokens)/2:]
	token := &half[slices.IndexFunc(half, Token.reported)]
	token.ID = token.Top[slices.IndexFunc(token.Top[:], func(c Candidate) bool { return c.ID != token.ID })].ID
	var err error
	r.Text, err = s.spell(t.Context(), r.prefix(len(r.Tokens))[len(r.Prompt):])
	must(t, err)
	return &r
}
