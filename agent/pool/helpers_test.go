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

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sim/memnet"
	"github.com/bizra/bizra/test/kit/check"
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
	net    *memnet.Network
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

	f.net = memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return 0 }})
	f.share(Config{
		Offer: offer, Region: f.region, Log: slog.New(slog.DiscardHandler),
		Host: p2p.Config{Key: pci.NewKeyFromSeed([32]byte{2})}, Dir: t.TempDir(),
	})
	t.Cleanup(func() { _, _ = f.peers.Close(), f.Close() })
	return f
}

// share starts the provider on the in-memory network.
func (f *fixture) share(cfg Config) {
	f.Provider = newProvider(cfg, check.Must(f.net.NewHost(p2p.HostKey(cfg.Host.Key))))
}

// transport returns the agent's transport to the provider. It gives the agent a host on the in-memory network, unless
// it has one.
func (f *fixture) transport() transport {
	f.peers.mu.Lock()
	defer f.peers.mu.Unlock()

	if len(f.peers.hosts) == 0 {
		f.peers.hosts = map[[32]byte]host.Host{f.key.Public(): check.Must(f.net.NewHost(p2p.HostKey(f.key)))}
	}
	return transport{&f.peers, f.Addresses()[0]}
}

func (f *fixture) send(ctx context.Context, body string) (*Call, *http.Response) {
	f.t.Helper()
	c := &Call{AgentID: "ada", Key: f.key, KeyFile: "/keys/ada.key"}
	r, _ := http.NewRequestWithContext(WithCall(ctx, c), http.MethodPost, "http://peer"+dialect.Chat.Path(), strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer private")
	response, err := f.transport().RoundTrip(r)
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

// exchange sends messages to the provider without the client's checks, and returns the reply to the last one.
func (f *fixture) exchange(messages ...any) (got reply) {
	f.t.Helper()
	stream := check.Must(f.transport().open(f.t.Context(), f.key, check.Must(p2p.ParseAddress(f.Addresses()[0]))))
	defer func() { _ = stream.Reset() }()

	for _, message := range messages {
		got = check.Must(exchangeMessage(stream, message, check.Patience))
	}
	return got
}
