package pool

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// region has one agent, whose owner has one license.
type region struct {
	mu      sync.Mutex
	agent   wire.AgentRecord
	holder  wire.Holder
	license wire.License
	fault   error
}

func (r *region) change(f func(*region)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(r)
}

func (r *region) Agent(_ context.Context, id string) (a *wire.AgentRecord, err error) {
	r.change(func(r *region) { a = new(r.agent) })
	if id != a.AgentID {
		return nil, wire.ErrNotFound
	}
	return a, nil
}

func (r *region) Holder(context.Context, string) (h *wire.Holder, _ error) {
	r.change(func(r *region) { h = new(r.holder) })
	return h, nil
}

func (r *region) License(context.Context, int64) (l *wire.License, err error) {
	r.change(func(r *region) { l, err = new(r.license), r.fault })
	return l, err
}

func (*region) Market(context.Context) (*wire.Market, error) {
	m := &wire.Market{}
	return m, nil
}

func (*region) Receipt(context.Context, string) (*outcome.Receipt, error) {
	return nil, wire.ErrNotFound
}

type backend func(*http.Request) (*http.Response, error)

func (b backend) RoundTrip(r *http.Request) (*http.Response, error) { return b(r) }

func answers(status int, text string) backend {
	return func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(text))}, nil
	}
}

// hangs sends one event, and then waits until the request is canceled.
func hangs(r *http.Request) (*http.Response, error) {
	rest, w := io.Pipe()
	context.AfterFunc(r.Context(), func() { w.CloseWithError(r.Context().Err()) })
	return &http.Response{
		StatusCode: http.StatusOK,
		Body:       io.NopCloser(io.MultiReader(strings.NewReader("first"), rest)),
	}, nil
}

const question = `{"model":"m","messages":[]}`

type fixture struct {
	*Provider
	t      *testing.T
	region *region
	peers  Peers
	key    *pci.PrivateKey // of the agent
}

func share(t *testing.T, b backend, timeout time.Duration) *fixture {
	t.Helper()
	now := outcome.Time(time.Now().UnixMilli())
	f := &fixture{t: t, key: pci.NewKeyFromSeed([32]byte{1}), region: &region{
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
	response, err := f.peers.To(f.Addresses()[0]).RoundTrip(r)
	if err != nil {
		f.t.Fatal(err)
	}
	return c, response
}

// expect sends a request, and checks the status and a part of the answer.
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

func TestWhoMayUseASharedModel(t *testing.T) {
	check.E2E(t)

	const buy = "bizra market buy inference 1 --price 1 --key /keys/ada.key --agent-id ada"
	for name, c := range map[string]struct {
		change func(*region)
		status int
		want   string
	}{
		"unknown agent":    {func(r *region) { r.agent.AgentID = "bob" }, 403, "bizra up --team"},
		"another key":      {func(r *region) { r.agent.PublicKey = strings.Repeat("1", 64) }, 403, "not registered"},
		"revoked":          {func(r *region) { r.agent.Inactive = true }, 403, "revoked"},
		"chose its owner":  {func(r *region) { r.agent.SelfRegistered = true }, 403, "not registered"},
		"no license":       {func(r *region) { r.holder.Licenses = nil }, 402, buy},
		"another resource": {func(r *region) { r.license.Resource = "gpu" }, 402, buy},
		"sold":             {func(r *region) { r.license.Owner = "other" }, 402, buy},
		"lapsed":           {func(r *region) { r.license.Lapses = r.holder.Taxed }, 402, buy},
		"tax not covered":  {func(r *region) { r.holder.Taxed -= 21 * market.EpochMillis }, 402, buy},
		"tax covered":      {func(r *region) { r.holder.Taxed -= 19 * market.EpochMillis }, 200, "answer"},
		"region is down":   {func(r *region) { r.fault = errors.New("down") }, 503, "failed to look up your agent"},
	} {
		t.Run(name, func(t *testing.T) {
			f := share(t, answers(200, "answer"), TimeMax)
			f.expect(question, 200, "answer")
			f.region.change(c.change)
			f.expect(question, c.status, c.want)
		})
	}
}

func TestAUnitIsOneRequest(t *testing.T) {
	check.E2E(t)

	f := share(t, hangs, TimeMax)
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	call, first := f.send(ctx, question)
	f.expect(question, 429, "all license units")
	f.region.change(func(r *region) { r.agent.Owner, r.license.Owner = "buyer", "buyer" })
	f.expect(question, 429, "all license units")

	hangUp()
	_, err := io.ReadAll(first.Body)
	_ = first.Body.Close()
	if _, fault := call.Finish("m", "w"); err == nil || fault != nil {
		t.Errorf("an interrupted answer ends with %v, and its receipt has the fault %v; want an error and no fault",
			err, fault)
	}
	f.region.change(func(r *region) { r.license.Quantity = 2 })
	for range 2 {
		_, next := f.send(t.Context(), question)
		defer next.Body.Close() //nolint:gocritic // it stays open until the test ends
		if next.StatusCode != http.StatusOK {
			t.Errorf("with a free unit, the status is %d", next.StatusCode)
		}
	}
	f.expect(question, 429, "all license units")
}

func TestLimitsOfASharedModel(t *testing.T) {
	check.E2E(t)

	f := share(t, func(r *http.Request) (*http.Response, error) {
		return answers(200, fmt.Sprint(r.URL, " [", r.Header.Get("Authorization"), "]"))(r)
	}, TimeMax)
	largest := question + strings.Repeat(" ", requestBytesMax-len(question))
	f.expect(largest, 200, "http://backend/v1/chat/completions []")
	f.expect(largest+" ", 413, "at most")

	share(t, answers(200, strings.Repeat("a", answerBytesMax)), TimeMax).expect(question, 200, "a")
	for name, f := range map[string]*fixture{
		"long": share(t, answers(200, strings.Repeat("a", answerBytesMax+1)), TimeMax),
		"slow": share(t, hangs, time.Millisecond),
	} {
		_, response := f.send(t.Context(), question)
		if _, err := io.ReadAll(response.Body); err == nil && response.StatusCode != http.StatusGatewayTimeout {
			t.Errorf("an answer that is too %s ends without an error", name)
		}
		_ = response.Body.Close()
	}

	share(t, answers(400, "the context is full"), TimeMax).expect(question, 400, "the context is full")
	if _, got := share(t, answers(401, "wrong key sk-1"), TimeMax).expect(question, 502, "status 401"); bytes.Contains(got, []byte("sk-1")) {
		t.Errorf("the caller learns the backend's key: %s", got)
	}
}

func TestOnlyInferenceIsServed(t *testing.T) {
	check.E2E(t)

	f := share(t, answers(200, "answer"), TimeMax)
	to, _ := p2p.ParseAddress(f.Addresses()[0])
	for api, want := range map[dialect.API]int{
		"chat":             100,
		"":                 404,
		"../slots":         404,
		"chat/completions": 404,
		"models":           404,
		"%2e%2e/props":     404,
	} {
		s, err := transport{peers: &f.peers}.open(t.Context(), f.key, to)
		if err != nil {
			t.Fatal(err)
		}
		var got reply
		if err := errors.Join(write(s, hello{Agent: "ada", API: api}), read(s, replyBytesMax, &got), s.Reset()); err != nil || got.Status != want {
			t.Errorf("the API %q gets %+v (%v), want the status %d", api, got, err, want)
		}
	}
}

// TestAByzantineProvider replaces the provider's handler by one that signs what it likes.
func TestAByzantineProvider(t *testing.T) {
	check.E2E(t)

	f := share(t, nil, TimeMax)
	lie := func(change func(*receipt.Receipt, *part, *pci.Signer)) {
		f.host.SetStreamHandler(Protocol, func(s network.Stream) {
			defer s.Close()

			var h hello
			var request []byte
			_ = errors.Join(read(s, helloBytesMax, &h), write(s, reply{Status: 100}), read(s, requestBytesMax, &request), write(s, reply{
				Status: 200,
			}))
			r := &receipt.Receipt{
				Consumer: h.Agent,
				Call:     h.Call,
				Model:    "m",
				Weights:  "w",
				Path:     h.API.Path(),
				Request:  string(request),
				Response: receipt.Digest([]byte("answer")),
			}

			data, key := part{Data: []byte("answer")}, pci.Signer(f.cfg.Host.Key)
			change(r, &data, &key)
			end := part{End: true}
			if key != nil {
				end.Receipt, _ = r.Sign(key)
			}
			_ = errors.Join(write(s, data), write(s, end))
		})
	}

	for name, change := range map[string]func(*receipt.Receipt, *part, *pci.Signer){
		"nothing":  func(*receipt.Receipt, *part, *pci.Signer) {},
		"call":     func(r *receipt.Receipt, _ *part, _ *pci.Signer) { r.Call = "earlier" },
		"request":  func(r *receipt.Receipt, _ *part, _ *pci.Signer) { r.Request += " " },
		"consumer": func(r *receipt.Receipt, _ *part, _ *pci.Signer) { r.Consumer = "bob" },
		"model":    func(r *receipt.Receipt, _ *part, _ *pci.Signer) { r.Model = "small" },
		"weights":  func(r *receipt.Receipt, _ *part, _ *pci.Signer) { r.Weights = "" },
		"answer":   func(_ *receipt.Receipt, p *part, _ *pci.Signer) { p.Data = []byte("another answer") },
		"key":      func(_ *receipt.Receipt, _ *part, key *pci.Signer) { *key = f.key },
		"receipt":  func(_ *receipt.Receipt, _ *part, key *pci.Signer) { *key = nil },
	} {
		lie(change)
		c, _ := f.expect(question, 200, "answer")
		if _, err := c.Finish("m", "w"); (err == nil) != (name == "nothing") || errors.Is(err, ErrNoReceipt) != (name == "receipt") {
			t.Errorf("the provider changes %s, and the check of its receipt gives %v", name, err)
		}
	}

	for name, data := range map[string][]byte{"empty parts": nil, "parts": make([]byte, 1<<20)} {
		f.host.SetStreamHandler(Protocol, func(s network.Stream) {
			defer s.Close()
			for err := write(s, reply{Status: 200}); err == nil; {
				err = write(s, part{Data: data})
			}
		})

		_, response := f.send(t.Context(), question)
		if got, err := io.ReadAll(response.Body); err == nil || len(got) > answerBytesMax {
			t.Errorf("endless %s give %d bytes and the error %v", name, len(got), err)
		}
		_ = response.Body.Close()
	}
}
