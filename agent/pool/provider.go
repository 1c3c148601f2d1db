package pool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/time/rate"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

// Config configures a [Provider].
type Config struct {
	*Offer
	Host   p2p.Config // its key signs the receipts
	Region Region
	Tariff Tariff
	Dir    string       // the home, which has the accounts
	Log    *slog.Logger // gets a line for each request, without its text
}

// Provider serves a model to the agents of a region.
type Provider struct {
	cfg      Config
	host     host.Host
	handlers sync.WaitGroup
	till     till

	mu        sync.Mutex
	closed    bool
	strangers allowance
	known     map[peer.ID]*allowance
	inUse     map[int64]int64 // units, by the number of their license
	freed     chan struct{}   // closed and replaced when a unit becomes free
}

// FileKey is the file in the user's directory with the provider's key.
const FileKey = "pool.key"

// OpenKey returns a provider's key, and creates it if there is none. Others pin it with the provider's address.
func OpenKey(path string) (*pci.PrivateKey, error) {
	key, err := pci.LoadKey(path)
	if errors.Is(err, fs.ErrNotExist) {
		key, err = pci.GenerateKey()
		if err == nil {
			err = key.Save(path)
		}
	}
	return key, err
}

// Share starts a provider. The caller must close it.
func Share(cfg Config) (*Provider, error) {
	cfg.Host.Logger = cfg.Log
	h, err := p2p.NewHost(cfg.Host)
	if err != nil {
		return nil, err
	}
	return newProvider(cfg, h), nil
}

// newProvider starts a provider on a host, which it then owns.
func newProvider(cfg Config, h host.Host) *Provider {
	p := &Provider{
		cfg: cfg, host: h, strangers: allowance{rate: rate.NewLimiter(strangerPerSecond, requestBurst)},
		known: map[peer.ID]*allowance{}, inUse: map[int64]int64{}, freed: make(chan struct{}),
		till: till{book: book{path: filepath.Join(cfg.Dir, fileEarnings)}, reserved: map[string]int64{}},
	}
	h.SetStreamHandler(Protocol, p.handle)
	return p
}

// Addresses returns the multiaddrs of the provider, the most useful first.
func (p *Provider) Addresses() []string { return p2p.FullAddresses(p.host) }

// Close interrupts all responses, and waits for their handlers.
func (p *Provider) Close() error {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	defer p.handlers.Wait()
	return p.host.Close()
}

func (p *Provider) handle(s network.Stream) {
	leave, ok := p.admitStream(s.Conn().RemotePeer())
	if !ok {
		_ = s.ResetWithError(network.StreamRateLimited)
		return
	}
	defer leave()
	defer s.Close()

	var h hello
	if read(s, helloBytesMax, &h) != nil {
		return
	}

	refusal := refusef(http.StatusNotFound, "this provider only serves the inference APIs, "+
		"and requests must identify an agent")
	if api, _ := dialect.APIOf(http.MethodPost, h.API.Path()); api == h.API && api != "" && h.Agent != "" {
		refusal = p.serve(s, h)
	}
	if refusal != nil {
		p.cfg.Log.Info("refused", "agent", h.Agent, "status", refusal.Status)
		_ = write(s, refusal)
	}
}

func read(s network.Stream, bytesMax int, message any) error {
	_ = s.SetReadDeadline(time.Now().Add(stepTimeout))
	return p2p.ReadMessage(s, bytesMax, message)
}

func write(s network.Stream, message any) error {
	_ = s.SetWriteDeadline(time.Now().Add(stepTimeout))
	return p2p.WriteMessage(s, receipt.BytesMax+frameOverhead, message)
}

// serve responds to a request, or returns the reason for refusing it. It reads the body only if the caller has a free
// unit.
func (p *Provider) serve(stream network.Stream, caller hello) *reply {
	licenses, refusal := p.authorizeCaller(context.Background(), stream.Conn().RemotePeer(), caller.Agent)
	if refusal != nil {
		return refusal
	}

	owed, refusal := p.openBill(caller, licenses[0].Owner)
	if refusal != nil {
		return refusal
	}

	license, refusal := p.takeUnit(licenses)
	if refusal != nil {
		return refusal
	}

	free := sync.OnceFunc(func() { p.freeUnit(license) })
	defer free()

	var request []byte
	err := write(stream, reply{Status: http.StatusContinue})
	if err == nil {
		err = read(stream, requestBytesMax+frameOverhead, &request)
	}
	if err != nil || len(request) > requestBytesMax {
		return refusef(http.StatusRequestEntityTooLarge, "a request must arrive within %v and be at most %d bytes",
			stepTimeout, requestBytesMax)
	}

	draft := &receipt.Receipt{
		Consumer: caller.Agent,
		Call:     caller.Call,
		Model:    p.cfg.Model,
		Weights:  p.cfg.Weights,
		Path:     caller.API.Path(),
		Request:  string(request),
	}

	prepared, refusal := p.cfg.prepareRequest(caller.API, draft)
	if refusal != nil {
		return refusal
	}

	if refusal := p.collectPayment(stream, owed, caller.API, request); refusal != nil {
		return refusal
	}
	defer p.till.release(owed)

	ctx, stop := p.requestContext(stream)
	defer stop()

	response, err := p.cfg.send(ctx, caller.API, prepared)
	if err == nil {
		defer response.Body.Close()
	}
	if refusal := p.refusalForError(ctx, response, err); refusal != nil {
		return refusal
	}

	sent, err := relayResponse(stream, response)
	last := part{End: true, Broken: err != nil}

	// Closing the body stops the model, if the response is not whole.
	_ = response.Body.Close()
	draft.Cost, draft.Balance, err = p.till.charge(owed, hasEvents(response), sent)

	// The unit is freed before the last part is sent, so that the caller's next request finds it free.
	free()
	if err == nil {
		last.Receipt = p.signReceipt(draft, sent)
	} else {
		p.cfg.Log.Error("failed to update accounts, so the response has no receipt", "error", err)
	}

	_ = write(stream, last)
	p.cfg.Log.Info("served", "agent", caller.Agent, "license", license.Number, "bytes", len(sent),
		"whole", !last.Broken, "credits", market.FormatCredits(draft.Cost))
	return nil
}

// requestContext returns a context that ends when the caller closes its side of the stream, or when the time for a
// response is over.
func (p *Provider) requestContext(s network.Stream) (ctx context.Context, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), p.cfg.Timeout)
	_ = s.SetReadDeadline(time.Time{})
	var watch sync.WaitGroup
	watch.Go(func() {
		_, _ = s.Read(make([]byte, 1))
		cancel()
	})
	return ctx, func() {
		_ = s.CloseRead()
		watch.Wait()
	}
}

// refusalForError returns the refusal for a backend's error, or nil. Only an error about the request is quoted: others
// may name a key or a path.
func (p *Provider) refusalForError(ctx context.Context, response *http.Response, err error) *reply {
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return refusef(http.StatusGatewayTimeout, "the response exceeded this provider's time limit of %v: "+
			"send a smaller request, or ask for a shorter response",
			p.cfg.Timeout)
	case err != nil:
		p.cfg.Log.Warn("the backend is not responding", "error", err)
		return refusef(http.StatusBadGateway, "the provider's model is not responding")
	case response.StatusCode == http.StatusOK:
		return nil
	case response.StatusCode == http.StatusBadRequest:
		text, _ := io.ReadAll(io.LimitReader(response.Body, replyBytesMax/4))
		return refusef(http.StatusBadRequest, "the provider's model rejected the request: %s", text)
	}
	return refusef(http.StatusBadGateway, "the provider's model returned status %d", response.StatusCode)
}

func hasEvents(response *http.Response) bool {
	return strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
}

// relayResponse passes a backend's response on as it arrives, and returns what it has sent.
func relayResponse(s network.Stream, response *http.Response) (sent []byte, err error) {
	err = write(s, reply{Status: http.StatusOK, Events: hasEvents(response)})
	for buffer := make([]byte, partBytesMax); err == nil; {
		var n int
		n, err = response.Body.Read(buffer)
		if len(sent)+n > responseBytesMax {
			return sent, fmt.Errorf("the response exceeds the limit of %d bytes", responseBytesMax)
		}
		if n > 0 {
			sent = append(sent, buffer[:n]...)
			if writeErr := write(s, part{Data: buffer[:n]}); writeErr != nil {
				err = writeErr
			}
		}
	}

	if errors.Is(err, io.EOF) {
		err = nil
	}
	return sent, err
}

// signReceipt completes a receipt, and returns its text or nil.
func (p *Provider) signReceipt(r *receipt.Receipt, sent []byte) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), stepTimeout)
	defer cancel()
	unauditable := p.cfg.llama.Finish(ctx, r, sent)
	text, err := r.Sign(p.cfg.Host.Key)
	if err := errors.Join(unauditable, err); err != nil {
		p.cfg.Log.Warn("the receipt is not auditable", "error", err)
	}
	return text
}
