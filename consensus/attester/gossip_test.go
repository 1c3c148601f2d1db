package attester

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/gossip"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
	"github.com/bizra/bizra/test/kit/testregion"
)

// TestDecideRelay_ProtectsRelayLimitOfHonestRegion: nobody can use up an honest region's share of gossip by combining
// its certificates, or with evidence against itself.
func TestDecideRelay_ProtectsRelayLimitOfHonestRegion(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	r.Session("alice", "s1")
	first := r.Seal()
	r.Session("bob", "s2")
	second := r.Seal()
	statementOf := func(s *entry.UnsignedCheckpoint) *attest.Statement {
		return &attest.Statement{
			Kind:       attest.KindCertificate,
			Region:     "a",
			Origin:     "a",
			Checkpoint: s.Checkpoint(),
			Note:       r.Certify(s),
		}
	}

	cache := NewCertificateCache()
	if v := cache.decideRelay(statementOf(second)); v != (gossip.Validation{Result: gossip.Accept, Origin: "a"}) {
		t.Errorf("the first certificate: %+v", v)
	}

	cache.Add(attest.NewCertificate{Origin: "a", Size: second.Size, Note: r.Certify(second)})
	if v := cache.decideRelay(statementOf(second)); v.Result != gossip.Ignore {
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

	for name, st := range map[string]*attest.Statement{"older": statementOf(first), "contradicting": contradicting} {
		if v := cache.decideRelay(st); v.Result != gossip.Accept || v.RelayLimit != olderCertificatesLimit {
			t.Errorf("validate(%s) = %+v, want it accepted among the older certificates", name, v)
		}
	}

	if v := cache.decideRelay(&attest.Statement{Kind: attest.KindEvidence, Origin: "b"}); v.Result != gossip.Accept || v.Origin != "" || v.RelayLimit != "b" {
		t.Errorf("evidence: %+v", v)
	}
}

func TestDecideRelay_RelaysCertificateKnownFromRaftOnce(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	unsigned := r.Seal()
	st := &attest.Statement{
		Kind: attest.KindCertificate, Region: "a", Origin: "a", Checkpoint: unsigned.Checkpoint(), Note: r.Certify(unsigned),
	}

	cache := NewCertificateCache()
	cache.Add(attest.NewCertificate{Origin: "a", Size: unsigned.Size, Note: st.Note})
	if first, second := cache.decideRelay(st), cache.decideRelay(st); first.Result != gossip.Accept || second.Result != gossip.Ignore {
		t.Errorf("validate returned %+v and then %+v, want it to accept the first copy only", first, second)
	}
}

func TestCertificateCache_HandlesNoBadSignature(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := testnet.New(4, 1, 0)
		defer net.Close()
		doc := net.Fed.Document

		// A router does not validate or deliver its own messages, so only the receiver counts.
		var consumed, delivered atomic.Int64
		start := func(node *testnet.Node) *gossip.Router {
			cfg := gossip.Config{Federation: doc.Name, Regions: 4, Voter: true, Logger: testnet.DiscardLogger()}
			router := check.Must(gossip.New(node.Host, node.Access, cfg))
			NewCertificateCache().Handle(router,
				func(data []byte) (*attest.Statement, error) { return attest.Open(data, doc) },
				func(*attest.Statement) bool { consumed.Add(1); return false },
				func([]byte) { delivered.Add(1) })
			router.Start()
			return router
		}
		sender, receiver := start(net.Nodes["a"][0]), start(net.Nodes["b"][0])
		defer sender.Close()
		defer receiver.Close()
		net.Connect(net.Nodes["a"][0], net.Nodes["b"][0])
		testnet.Advance(5 * time.Second)

		valid := net.Fed.Certificate("a", 7, merkle.Hash{1}, 1000)
		forged := fsmtest.ForgeNote(net.Fed.Certificate("a", 8, merkle.Hash{1}, 1000))
		for i, note := range [][]byte{valid, forged} {
			check.NoError(t, sender.Publish(gossip.Topic{Kind: gossip.Certificates}, certificateMessage(note)))
			testnet.Advance(time.Second)
			if consumed.Load() != 1 || delivered.Load() != 1 {
				t.Errorf("of %d certificates, %d were consumed and %d delivered; want only the valid one",
					i+1, consumed.Load(), delivered.Load())
			}
		}
	})
}
