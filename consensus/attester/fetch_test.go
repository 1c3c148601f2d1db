package attester

import (
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/testnet"
)

func TestServe_GivesOtherRegionOnlyItsOwnCertificates(t *testing.T) {
	runLossFixture(t, 4, func(t *testing.T, b *lossFixture) {
		server := b.net.Nodes["a"][0]
		b.serveCertificate(server, 0, b.newCertificate(b.net.Fed, 0), nil)

		for of, allowed := range map[string]bool{"b": true, "a": false, "c": false, "": false} {
			req := &certificatesRequest{Version: certificatesVersion, Of: of}
			err := p2p.Call(t.Context(), b.net.Nodes["b"][1].Host, server.Host.ID(), p2p.ProtocolCertificates, req, new(certificatesResponse))
			if (err == nil) != allowed {
				t.Errorf("b asks for the certificates of %q: %v, want it allowed: %t", of, err, allowed)
			}
			testnet.Advance(time.Second)
		}
	})
}

func TestCertificateFetcher_DeliversNoBadSignature(t *testing.T) {
	fed := fsmtest.New(4, 1)
	note := fed.Certificate("a", 7, merkle.Hash{1}, 1000)
	fetcher := CertificateFetcher{Document: func() *federation.Document { return fed.Document }, Open: attest.Open}

	for name, sent := range map[string][]byte{"valid": note, "forged": fsmtest.ForgeNote(note)} {
		delivered := false
		fetcher.OnCertificate = func(attest.NewCertificate, []byte) { delivered = true }
		err := fetcher.verifyAndDeliver(certificateMessage(sent))
		if want := name == "valid"; delivered != want || (err == nil) != want {
			t.Errorf("a %s certificate was delivered: %t (%v), want %t", name, delivered, err, want)
		}
	}
}

// FuzzCertificates checks that requests and responses about certificates are within their limits or refused.
func FuzzCertificates(f *testing.F) {
	for _, m := range []any{
		&certificatesRequest{Version: certificatesVersion, Have: []regionSize{{Region: "a", Size: 7}}},
		&certificatesRequest{Version: certificatesVersion, Of: "a", Lost: []byte{1}},
		&certificatesResponse{Certificates: [][]byte{{1, 2}}},
	} {
		b, err := p2p.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var req certificatesRequest
		if err := p2p.Unmarshal(b, &req); err == nil {
			if again, err := p2p.Marshal(&req); err != nil || p2p.Unmarshal(again, &req) != nil {
				t.Fatalf("a request that was read cannot be written: %v", err)
			}
		}

		var res certificatesResponse
		if err := p2p.Unmarshal(b, &res); err != nil {
			return
		}

		for _, c := range res.Certificates {
			if m, err := attest.DecodeMessage(c); err == nil && len(m.Payload) > attest.MessageBytesMax {
				t.Fatal("a certificate beyond the limit")
			}
		}
	})
}
