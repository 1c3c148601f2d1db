package pool

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// fakeRegion has one agent, whose owner has one license.
type fakeRegion struct {
	mu      sync.Mutex
	agent   wire.AgentRecord
	holder  wire.Holder
	license wire.License
	err     error
}

func (r *fakeRegion) update(f func(*fakeRegion)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r)
}

func (r *fakeRegion) Agent(_ context.Context, id string) (a *wire.AgentRecord, err error) {
	r.update(func(r *fakeRegion) { a = new(r.agent) })
	if id != a.AgentID {
		return nil, wire.ErrNotFound
	}
	return a, nil
}

func (r *fakeRegion) Holder(context.Context, string) (h *wire.Holder, _ error) {
	r.update(func(r *fakeRegion) { h = new(r.holder) })
	return h, nil
}

func (r *fakeRegion) License(context.Context, int64) (l *wire.License, err error) {
	r.update(func(r *fakeRegion) { l, err = new(r.license), r.err })
	return l, err
}

func (*fakeRegion) Market(context.Context) (*wire.Market, error) {
	m := &wire.Market{}
	return m, nil
}

func (*fakeRegion) Receipt(context.Context, string) (*outcome.Receipt, error) {
	return nil, wire.ErrNotFound
}

type fakeBackend func(*http.Request) (*http.Response, error)

func (b fakeBackend) RoundTrip(r *http.Request) (*http.Response, error) { return b(r) }

func respondWith(status int, text string) fakeBackend {
	return func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(text))}, nil
	}
}

// hangAfterFirstEvent sends one event, and then waits until the request is canceled.
func hangAfterFirstEvent(r *http.Request) (*http.Response, error) {
	rest, w := io.Pipe()
	context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
	return &http.Response{
		StatusCode: http.StatusOK,
		Body:       io.NopCloser(io.MultiReader(strings.NewReader("first"), rest)),
	}, nil
}

const chatRequest = `{"model":"m","messages":[]}`

type fixture struct {
	*Provider
	t      *testing.T
	region *fakeRegion
	peers  Peers
	key    *pci.PrivateKey // of the agent
}

func newFixture(t *testing.T, b fakeBackend, timeout time.Duration) *fixture {
	t.Helper()
	now := outcome.Time(time.Now().UnixMilli())
	f := &fixture{t: t, key: pci.NewKeyFromSeed([32]byte{1}), region: &fakeRegion{
		holder: wire.Holder{Balance: market.Credit, Taxed: now, Licenses: []int64{7}},
		license: wire.License{
			Number:   7,
			Owner:    "acme",
			Resource: "inference",
			Quantity: 1,
			Price:    market.Credit,
			Lapses:   now + 24*market.EpochMillis,
		},
	}}

	f.region.agent.Agent = wire.Agent{AgentID: "ada", Owner: "acme", PublicKey: fmt.Sprintf("%x", f.key.Public())}
	offer := &Offer{
		Target: models.Target{
			Backend:   models.Backend{URL: "http://backend"},
			Model:     "m",
			Weights:   "w",
			Transport: b,
		},
		TokensMax: 64,
		Timeout:   timeout,
	}

	var err error
	f.Provider, err = Share(Config{
		Offer: offer, Region: f.region, Log: slog.New(slog.DiscardHandler),
		Host: p2p.Config{Key: pci.NewKeyFromSeed([32]byte{2}), Listen: []string{"/ip4/127.0.0.1/tcp/0"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = f.peers.Close(), f.Close() })
	return f
}

func (f *fixture) send(ctx context.Context, body string) (*Call, *http.Response) {
	f.t.Helper()
	c := &Call{AgentID: "ada", Key: f.key, KeyFile: "/keys/ada.key"}
	r, _ := http.NewRequestWithContext(WithCall(ctx, c), http.MethodPost, "http://peer"+dialect.Chat.Path(), strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer private")
	response, err := f.peers.TransportTo(f.Addresses()[0]).RoundTrip(r)
	if err != nil {
		f.t.Fatal(err)
	}
	return c, response
}

// expect sends a request, and checks the status and a part of the response.
func (f *fixture) expect(body string, status int, want string) (*Call, []byte) {
	f.t.Helper()
	c, response := f.send(f.t.Context(), body)
	defer response.Body.Close()
	got, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status || !bytes.Contains(got, []byte(want)) {
		f.t.Fatalf("the answer is %d %.500s (%v), want %d with %q", response.StatusCode, got, err, status, want)
	}
	return c, got
}
