package p2p

import (
	"fmt"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestReadReplica_KeepsRoleWhenCacheIsFull(t *testing.T) {
	everybody := func(peer.ID) (time.Time, error) { return time.Time{}, nil }
	a := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: everybody}, fsmtest.New(1, 1).Document)
	for i := range ReplicaCacheMax + 1 {
		id := peer.ID(fmt.Sprint(i))
		if err := a.cacheReplica(id); err != nil || a.Role(id) != ReadReplica {
			t.Fatalf("read replica %d is a %v: %v", i, a.Role(id), err)
		}
	}

	if len(a.replicaCache) != ReplicaCacheMax {
		t.Errorf("%d read replicas are remembered, want %d", len(a.replicaCache), ReplicaCacheMax)
	}
}

// A new read replica learns of its neighbors before its ledger lists them.
func TestReadReplica_GetsRoleOnlyFromLedger(t *testing.T) {
	other := idOf(t, fsmtest.Key("other"))
	inLedger := ErrUnauthorized
	lookups := 0
	a := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) {
		lookups++
		return time.Time{}, inLedger
	}}, fsmtest.New(1, 1).Document)
	pm := newPeerManager(a, PeerManagerConfig{Logger: discardLogger()}, newFakeNetwork(idOf(t, fsmtest.Key("self"))))
	defer pm.cancel()

	pm.storePendingReplicas([]PeerRecord{{ID: []byte(other), Role: "read-replica", Addresses: []string{"/ip4/10.0.0.1/tcp/1"}}})
	pm.RecheckReadReplicas(1)
	if role := a.Role(other); role != Unauthorized {
		t.Errorf("by a voter's word alone it is a %v, want a stranger", role)
	}

	inLedger = nil
	pm.RecheckReadReplicas(2)
	if !pm.wantedPeers(time.Now())[other] {
		t.Error("the ledger shows the neighbor now, and it is not dialed")
	}

	lookups = 0
	pm.RecheckReadReplicas(2)
	if role := a.Role(other); role != ReadReplica || lookups != 0 {
		t.Errorf("without a change it is a %v after %d lookups, want a read replica after none", role, lookups)
	}
}
