package voters

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/testhosts"
)

func FuzzStatus(f *testing.F) {
	testhosts.Seed(f, &NodeStatus{}, &NodeStatus{
		Version: "v1", ClockMillis: 1, Region: "a", Role: "Leader", Phase: 3, AppliedIndex: 7, Entries: 8,
		Seals: []SealDigest{sumFor(1, "x")}, Probe: &ProbeResult{Address: "/ip4/127.0.0.1/tcp/1", Fault: "x"},
	})
	a := &StatusClient{Region: "a"}
	f.Fuzz(func(t *testing.T, b []byte) {
		var s NodeStatus
		if p2p.Unmarshal(b, &s) != nil || a.validateStatus("peer", &s) != nil {
			return
		}
		if s.Region != "a" || len(s.Seals) > statusLatestSeals+SealsPerRequestMax || len(s.Role) > statusTextBytesMax {
			t.Errorf("taken: %+v", s)
		}
	})
}

func FuzzKeysRequest(f *testing.F) {
	k := newKeyCast(f)
	good := k.request()
	testhosts.Seed(f, &good, &keysRequest{}, &keysRequest{
		Region:  "a",
		Entry:   -1,
		Senders: []string{"x", peer.ID("y").String()},
	})

	f.Fuzz(func(t *testing.T, b []byte) {
		var request keysRequest
		if p2p.Unmarshal(b, &request) != nil {
			return
		}
		taker := k.taker(RaftNone)
		if _, err := taker.acceptKeys(t.Context(), k.sender, &request); err == nil {
			if request.LogSeed != seed(k.fed.LogKeys["a"].Seed()) || request.CosignSeed != seed(k.fed.Cosign["a"].Seed()) {
				t.Error("keys that are not the region's were taken")
			}
		}
	})
}
