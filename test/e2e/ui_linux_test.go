package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"strings"
	"testing"
)

// TestUI_ShowsCallsOnlyToReaders checks that a region's calls are shown only to a reader.
func TestUI_ShowsCallsOnlyToReaders(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}, Flags: []string{"--open-http=false"}})
	node := r.Voters[0].Ready.HTTP

	for role, says := range map[string]string{"agent": "You need the reader role to view calls.", "reader": "No calls"} {
		token := r.MustBizra("access", "token", "--node", node, "--operator-key", r.Operator, "--name", role, "--role", role)
		u := newUser(t)
		u.env = append(u.env, "BIZRA_TOKEN="+strings.TrimSpace(token))

		b := newBrowser(t, u.startUI("--node", node))
		if status, text := b.read(b.Get(b.pages + "/calls")); !strings.Contains(text, says) {
			t.Errorf("with the role %s: %d, want a page that says %q: %s", role, status, says, text)
		}
	}
}

// startUI starts `bizra ui` and returns the address.
func (u *user) startUI(args ...string) string {
	u.t.Helper()
	line, err := u.start(append([]string{"ui", "--no-browser", "--json"}, args...)...).ReadBytes('\n')
	var said struct{ Address string }
	if err := json.Unmarshal(line, &said); err != nil || said.Address == "" {
		u.t.Fatalf("bizra ui prints %q, want an address: %v", line, err)
	}
	if err != nil {
		u.t.Fatal(err)
	}
	return said.Address
}

// browser sends the requests that a browser sends.
type browser struct {
	http.Client
	t     *testing.T
	pages string // URL
}

func (b *browser) read(res *http.Response, err error) (status int, text string) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return res.StatusCode, string(body)
}

// newBrowser opens the address that `bizra ui` printed.
func newBrowser(t *testing.T, address string) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}

	b := &browser{
		Client: http.Client{Jar: jar, Timeout: Patience},
		t:      t,
		pages:  address[:strings.LastIndex(address, "/")],
	}
	if status, text := b.read(b.Get(address)); status != http.StatusOK {
		t.Fatalf("GET %s answered %d, want 200: %s", address, status, text)
	}
	return b
}
