package p2p

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
)

func TestMembersBeyondTheLimitKeepTheirRole(t *testing.T) {
	everybody := func(peer.ID) (time.Time, error) { return time.Time{}, nil }
	a := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: everybody}, fsmtest.New(1, 1).Document)
	for i := range AdmissionsMax + 1 {
		id := peer.ID(fmt.Sprint(i))
		if err := a.cacheReplica(id); err != nil || a.Role(id) != ReadReplica {
			t.Fatalf("member %d is a %v: %v", i, a.Role(id), err)
		}
	}

	if len(a.replicaCache) != AdmissionsMax {
		t.Errorf("%d members are remembered, want %d", len(a.replicaCache), AdmissionsMax)
	}
}

// A new member hears of its neighbors before its ledger shows them.
func TestOnlyTheLedgerMakesAMember(t *testing.T) {
	other := idOf(t, fsmtest.Key("other"))
	inLedger := ErrUnauthorized
	lookups := 0
	a := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) {
		lookups++
		return time.Time{}, inLedger
	}}, fsmtest.New(1, 1).Document)
	pm := newPeerManager(a, PeerManagerConfig{Logger: quiet()}, newWire(idOf(t, fsmtest.Key("self"))))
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
		t.Errorf("without a change it is a %v after %d lookups, want a member after none", role, lookups)
	}
}

func TestOnlyStrangersUseUpTheRate(t *testing.T) {
	const callers = 200
	for _, inLedger := range []error{nil, ErrUnauthorized} {
		synctest.Test(t, func(t *testing.T) {
			fed, addHost := fsmtest.New(1, 1), hostsInMemory(t)
			voter := addHost(fed.Nodes["a"][0])
			cfg := AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) { return time.Time{}, inLedger }}
			newPeerManagerFor(t, voter, newAccessWith(t, cfg, fed.Document), PeerManagerConfig{})

			busy := 0
			for i := range callers {
				caller := addHost(fsmtest.Key(fmt.Sprint("member-", i)))
				connect(t, caller, voter)
				err := Call(t.Context(), caller, voter.ID(), ProtocolJoin, &joinRequest{NoDocument: true}, &joinResponse{})
				if errors.Is(err, ErrBusy) {
					busy++
				}
			}

			if (busy > 0) != (inLedger != nil) {
				t.Errorf("the ledger says %v, and %d of %d callers were turned away", inLedger, busy, callers)
			}
		})
	}
}

func TestLearn_LooksUpUnknownReadReplicaOnce(t *testing.T) {
	fed := fsmtest.New(1, 1)
	lookups := 0
	access := newAccessWith(t, AccessConfig{Region: "a", ReadReplica: func(peer.ID) (time.Time, error) {
		lookups++
		return time.Time{}, ErrUnauthorized
	}}, fed.Document)
	pm := newPeerManager(access, PeerManagerConfig{Logger: quiet()}, newWire(idOf(t, fsmtest.Key("self"))))
	defer pm.cancel()

	voter := idOf(t, fed.Nodes["a"][0])
	learn := func(id peer.ID) []PeerRecord {
		records := []PeerRecord{
			{ID: []byte(id), Role: "read-replica", Region: "a", Addresses: []string{"/ip4/10.0.0.1/tcp/1"}},
		}
		pm.Learn(voter, records)
		return records
	}

	pm.storePendingReplicas(learn(idOf(t, fsmtest.Key("other"))))
	if lookups != 1 {
		t.Errorf("a handshake looked up an unknown read replica %d times, want once", lookups)
	}

	// A bootstrap voter has no grant, whatever another node calls it.
	learn(voter)
	if len(pm.book.Addresses(voter)) == 0 {
		t.Error("the address of a node in the document was dropped, want it stored")
	}
}
