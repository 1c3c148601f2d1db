package pool

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/pool/receipt"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

// TestClient_DetectsByzantineProvider replaces the provider's handler by one that signs what it likes.
func TestClient_DetectsByzantineProvider(t *testing.T) {
	f := newFixture(t, nil, TimeMax)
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
		c, _ := f.expect(chatRequest, 200, "answer")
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

		_, response := f.send(t.Context(), chatRequest)
		if got, err := io.ReadAll(response.Body); err == nil || len(got) > responseBytesMax {
			t.Errorf("endless %s give %d bytes and the error %v", name, len(got), err)
		}
		_ = response.Body.Close()
	}
}

func TestCall_RejectsReceiptWithForgedSignature(t *testing.T) {
	provider := pci.NewKeyFromSeed([32]byte{2})
	call := &Call{
		AgentID: "ada", provider: p2p.PeerID(provider.Public()), hello: hello{Call: "1", API: dialect.Chat},
		request: []byte(chatRequest), response: []byte("answer"),
	}
	r := &receipt.Receipt{
		Consumer: "ada", Call: "1", Model: "m", Path: dialect.Chat.Path(),
		Request: chatRequest, Response: receipt.Digest(call.response),
	}
	call.receipt = check.Must(r.Sign(provider))
	check.Must(call.Finish("m", ""))

	r.Signature[40] ^= 1
	call.receipt = check.Must(json.Marshal(r))
	if got, err := call.Finish("m", ""); got != nil || err == nil {
		t.Errorf("Finish returns %s and %v, want only an error", got, err)
	}
}

func TestPeers_RejectsInvalidRequestsBeforeConnecting(t *testing.T) {
	const address = "/ip4/127.0.0.1/tcp/1/p2p/12D3KooWSGMiMRAHZ9gzhUrLy3zMUkorUDDxAuJXBtXn8iThaUKp"
	var peers Peers
	request := func(ctx context.Context, body io.Reader) error {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "http://peer/v1/chat/completions", body)
		_, err := peers.TransportTo(address).RoundTrip(r)
		return err
	}

	if err := request(t.Context(), http.NoBody); err == nil || !strings.Contains(err.Error(), "from an agent") {
		t.Errorf("without an agent: %v, want a refusal", err)
	}
	check.ErrorIs(t, request(WithCall(t.Context(), &Call{}), iotest.ErrReader(io.ErrClosedPipe)), io.ErrClosedPipe)
}
