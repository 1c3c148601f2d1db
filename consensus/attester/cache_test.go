package attester

import (
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestWhatGossipCountsAMessageAmong: nobody can use up an honest region's share of gossip by combining its
// certificates, or with evidence against itself.
func TestWhatGossipCountsAMessageAmong(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	r.Session("alice", "s1")
	first := r.Seal()
	r.Session("bob", "s2")
	second := r.Seal()
	of := func(s *entry.Seal) *attest.Statement {
		return &attest.Statement{
			Kind:       attest.KindCertificate,
			Region:     "a",
			Origin:     "a",
			Checkpoint: s.Checkpoint(),
			Note:       r.Certify(s),
		}
	}

	a := NewCertificateCache()
	if v := a.decideRelay(of(second)); v != (gossip.Validation{Result: gossip.Accept, Origin: "a"}) {
		t.Errorf("the first certificate: %+v", v)
	}

	a.Add(attest.NewCertificate{Origin: "a", Size: second.Size, Note: r.Certify(second)})
	if v := a.decideRelay(of(second)); v.Result != gossip.Ignore {
		t.Errorf("another certificate of the same: %+v", v)
	}

	other := *second
	other.State[0]++
	contradicting := &attest.Statement{
		Kind:       attest.KindCertificate,
		Region:     "a",
		Origin:     "a",
		Checkpoint: other.Checkpoint(),
	}

	for name, st := range map[string]*attest.Statement{"older": of(first), "contradicting": contradicting} {
		if v := a.decideRelay(st); v.Result != gossip.Accept || v.RelayLimit != olderCertificatesLimit {
			t.Errorf("validate(%s) = %+v, want it accepted among the older certificates", name, v)
		}
	}

	if v := a.decideRelay(&attest.Statement{Kind: attest.KindEvidence, Origin: "b"}); v.Result != gossip.Accept || v.Origin != "" || v.RelayLimit != "b" {
		t.Errorf("evidence: %+v", v)
	}
}

func TestValidate_RelaysCertificateThatRaftHasBrought(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	seal := r.Seal()
	st := &attest.Statement{
		Kind: attest.KindCertificate, Region: "a", Origin: "a", Checkpoint: seal.Checkpoint(), Note: r.Certify(seal),
	}

	cache := NewCertificateCache()
	cache.Add(attest.NewCertificate{Origin: "a", Size: seal.Size, Note: st.Note})
	if first, second := cache.decideRelay(st), cache.decideRelay(st); first.Result != gossip.Accept || second.Result != gossip.Ignore {
		t.Errorf("validate returned %+v and then %+v, want it to accept the first copy only", first, second)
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

func TestACertificateUnderALaterDocumentReplacesALargerOne(t *testing.T) {
	first := fsmtest.New(1, 1)
	second := first.Next(fsmtest.Stricter)
	certified := func(fed *fsmtest.Federation, size int64) attest.NewCertificate {
		point := testregion.New(t, fed, "a").Seal().Checkpoint()
		point.Size = size
		return attest.NewCertificate{Origin: "a", Size: size, Note: testregion.Certify(t, fed, point)}
	}

	cache := NewCertificateCache()
	cache.Add(certified(first, 1000))
	fetcher := CertificateFetcher{Cache: cache, Document: func() *federation.Document { return second.Document }}
	if have := fetcher.newRequest().Have; len(have) > 0 {
		t.Errorf("the request says that the cache has %+v, want nothing under version 2", have)
	}

	cache.Add(certified(second, 5))
	cache.Add(certified(first, 2000))
	if got := cache.Size("a"); got != 5 {
		t.Errorf("the newest certificate has %d entries, want the 5 under version 2", got)
	}
}
