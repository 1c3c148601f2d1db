package follow

import (
	"errors"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

func TestBookWaitsLongerEachTimeAndNotForEver(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	b := newPeerHistory(5 * time.Minute)
	down := &peerFault{reason: reasonNetwork, err: errors.New("down")}
	peers := []peer.ID{"p"}
	for i, millis := range []int{200, 400, 800, 1600, 3200, 6400, 10_000, 10_000, 10_000} {
		most := time.Duration(millis) * time.Millisecond
		if repeated := b.recordFault("p", down, now); repeated != (i > 0) {
			t.Fatalf("failure %d: repeated is %v", i, repeated)
		}

		wait := b.records["p"].notBefore.Sub(now)
		if wait < most/2 || wait > most {
			t.Fatalf("failure %d: wait %v, want %v to %v", i, wait, most/2, most)
		}
		if _, w := b.firstAvailable(peers, now); w <= 0 || w > min(wait, noPeersWait) {
			t.Fatalf("failure %d: choose waits %v", i, w)
		}

		now = now.Add(wait)
		if p, w := b.firstAvailable(peers, now); p != "p" || w != 0 {
			t.Fatalf("failure %d: after the wait choose gives %q and %v", i, p, w)
		}
	}

	for range 100 {
		b.recordFault("p", down, now) // must not overflow
	}

	if wait := b.records["p"].notBefore.Sub(now); wait < 5*time.Second || wait > 10*time.Second {
		t.Fatalf("after 100 failures the wait is %v", wait)
	}

	b.recordSuccess("p", false)
	b.recordFault("p", down, now)
	if wait := b.records["p"].notBefore.Sub(now); wait > 200*time.Millisecond {
		t.Fatalf("after it served, the wait is %v", wait)
	}
}

func TestBookTakesTheNearestThatMayBeAsked(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	b := newPeerHistory(time.Minute)
	peers := []peer.ID{"near", "far", "farther"}
	down := &peerFault{reason: reasonNetwork, err: errors.New("down")}
	b.recordFault("near", &peerFault{reason: reasonOrder, err: errors.New("lie")}, now)
	b.recordFault("far", down, now)
	if p, _ := b.firstAvailable(peers, now); p != "farther" {
		t.Fatalf("chose %q", p)
	}
	if p, _ := b.firstAvailable(peers, now.Add(time.Second)); p != "far" {
		t.Fatalf("chose %q", p)
	}
	if p, _ := b.firstAvailable(peers, now.Add(time.Minute)); p != "near" {
		t.Fatalf("chose %q", p)
	}
	b.forgetUnlisted(nil, now)
	if p, wait := b.firstAvailable(nil, now); p != "" || wait != noPeersWait || len(b.records) != 0 {
		t.Fatalf("with nobody to ask: %q, %v, %d remembered", p, wait, len(b.records))
	}
}

func TestClaimsCountByPeerAndOnlyWhereTheReplicaStands(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	b := newPeerHistory(time.Minute)
	peers := []peer.ID{"a", "b", "c"}
	x, y := newClaim("entry 5", []byte("x")), newClaim("entry 5", []byte("y"))
	says := func(p peer.ID, c *claim) {
		b.recordFault(p, &peerFault{reason: reasonEntry, err: errors.New("no"), claim: c}, now)
	}
	says("a", x)
	says("a", x)
	says("b", y)
	if n := b.countClaimants(*x, peers); n != 1 {
		t.Fatalf("one peer, twice, counts %d", n)
	}

	says("b", x)
	b.recordFault("b", &peerFault{reason: reasonNetwork, err: errors.New("down")}, now)
	if n := b.countClaimants(*x, peers); n != 2 {
		t.Fatalf("two peers, one of them down by now, count %d", n)
	}
	if n := b.countClaimants(*x, peers[1:]); n != 1 {
		t.Fatalf("a peer that is none of the candidates counts: %d", n)
	}

	b.recordSuccess("b", false)
	if n := b.countClaimants(*x, peers); n != 1 {
		t.Fatalf("a peer that serves us well now still counts: %d", n)
	}

	b.recordSuccess("c", true)
	if n := b.countClaimants(*x, peers); n != 0 {
		t.Fatalf("after the replica moved, %d claims are left", n)
	}
	if *newClaim("entry 5", []byte("x")) != *x || *newClaim("entry 6", []byte("x")) == *x || *newClaim("seal 5", []byte("x")) == *x {
		t.Fatal("claims are not told apart")
	}
}
