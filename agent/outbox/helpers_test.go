package outbox

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// newOutbox returns an outbox whose node does not run. The tests with a region are in agent/integration.
func newOutbox(t testing.TB) *Outbox {
	t.Helper()
	home, err := settings.Open(t.TempDir())
	check.NoError(t, err)
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }))

	records := store.New(home.Dir)
	t.Cleanup(records.Close)
	return New(home.Settings, records)
}

// wantError checks that the text of err contains want.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil {
		t.Errorf("got no error, want one with %q", want)
	} else if !strings.Contains(err.Error(), want) {
		t.Errorf("got the error %v, want one with %q", err, want)
	}
}

// fakeRegion is a region that responds to every request with the same status and body.
type fakeRegion struct {
	status int // 0 is 200
	body   any
}

func (r *fakeRegion) RoundTrip(*http.Request) (*http.Response, error) {
	response := httptest.NewRecorder()
	response.Header().Set("Content-Type", wire.MediaJSON)
	if r.status != 0 {
		response.Header().Set("Content-Type", wire.MediaProblem)
		response.WriteHeader(r.status)
	}
	response.Write(homefile.Marshal(r.body))
	return response.Result(), nil
}

// openOutbox returns the outbox of the agent bot in this region. With closed, agents cannot register themselves.
func (r *fakeRegion) openOutbox(t *testing.T, closed bool) *Outbox {
	t.Helper()
	return openOutboxVia(t, r, closed)
}

// openOutboxVia is [fakeRegion.openOutbox] for any transport.
func openOutboxVia(t *testing.T, region http.RoundTripper, closed bool) *Outbox {
	t.Helper()
	agent := settings.Standalone{
		AgentID:  "bot",
		Key:      fsmtest.Key("bot"),
		URL:      "http://a.invalid",
		Client:   &http.Client{Transport: region},
		Region:   "a",
		Document: fsmtest.New(1, 1, func(d *federation.Document) { d.Constitution.Limits.OpenRegistration = !closed }).Document,
	}
	home, err := settings.OpenStandalone(t.TempDir(), agent)
	check.NoError(t, err)
	check.NoError(t, home.AssignTo(agent))

	records := store.New(home.Dir)
	t.Cleanup(records.Close)
	return New(home.Settings, records)
}

// publicKeyOf returns the public key of a test key, as the region reports it.
func publicKeyOf(name string) string { return federation.Key(fsmtest.Key(name).Public()).String() }
