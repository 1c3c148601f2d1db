package follow

import (
	"errors"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
)

func TestPeerHistory_BacksOffExponentiallyUpToLimit(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	history := newPeerHistory(5 * time.Minute)
	down := &peerFault{reason: reasonNetwork, err: errors.New("down")}
	peers := []peer.ID{"p"}
	for i, millis := range []int{200, 400, 800, 1600, 3200, 6400, 10_000, 10_000, 10_000} {
		most := time.Duration(millis) * time.Millisecond
		if repeated := history.recordFault("p", down, now); repeated != (i > 0) {
			t.Fatalf("failure %d: repeated is %v", i, repeated)
		}

		wait := history.records["p"].notBefore.Sub(now)
		if wait < most/2 || wait > most {
			t.Fatalf("failure %d: wait %v, want %v to %v", i, wait, most/2, most)
		}
		if _, w := history.firstAvailable(peers, now); w <= 0 || w > min(wait, noPeersWait) {
			t.Fatalf("failure %d: choose waits %v", i, w)
		}

		now = now.Add(wait)
		if p, w := history.firstAvailable(peers, now); p != "p" || w != 0 {
			t.Fatalf("failure %d: after the wait choose gives %q and %v", i, p, w)
		}
	}

	for range 100 {
		history.recordFault("p", down, now) // must not overflow
	}

	if wait := history.records["p"].notBefore.Sub(now); wait < 5*time.Second || wait > 10*time.Second {
		t.Fatalf("after 100 failures the wait is %v", wait)
	}

	history.recordSuccess("p", false)
	history.recordFault("p", down, now)
	if wait := history.records["p"].notBefore.Sub(now); wait > 200*time.Millisecond {
		t.Fatalf("after it served, the wait is %v", wait)
	}
}

func TestPeerHistory_PicksNearestAvailablePeer(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	history := newPeerHistory(time.Minute)
	peers := []peer.ID{"near", "far", "farther"}
	down := &peerFault{reason: reasonNetwork, err: errors.New("down")}
	history.recordFault("near", &peerFault{reason: reasonOrder, err: errors.New("lie")}, now)
	history.recordFault("far", down, now)
	if p, _ := history.firstAvailable(peers, now); p != "farther" {
		t.Fatalf("chose %q", p)
	}
	if p, _ := history.firstAvailable(peers, now.Add(time.Second)); p != "far" {
		t.Fatalf("chose %q", p)
	}
	if p, _ := history.firstAvailable(peers, now.Add(time.Minute)); p != "near" {
		t.Fatalf("chose %q", p)
	}
	history.forgetUnlisted(nil, now)
	if p, wait := history.firstAvailable(nil, now); p != "" || wait != noPeersWait || len(history.records) != 0 {
		t.Fatalf("with nobody to ask: %q, %v, %d remembered", p, wait, len(history.records))
	}
}

func TestPeerHistory_CountsClaimsPerPeerAndPosition(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	history := newPeerHistory(time.Minute)
	peers := []peer.ID{"a", "b", "c"}
	x, y := newClaim("entry 5", []byte("x")), newClaim("entry 5", []byte("y"))
	recordClaim := func(p peer.ID, c *claim) {
		history.recordFault(p, &peerFault{reason: reasonEntry, err: errors.New("no"), claim: c}, now)
	}
	recordClaim("a", x)
	recordClaim("a", x)
	recordClaim("b", y)
	if n := history.countClaimants(*x, peers); n != 1 {
		t.Fatalf("one peer, twice, counts %d", n)
	}

	recordClaim("b", x)
	history.recordFault("b", &peerFault{reason: reasonNetwork, err: errors.New("down")}, now)
	if n := history.countClaimants(*x, peers); n != 2 {
		t.Fatalf("two peers, one of them down by now, count %d", n)
	}
	if n := history.countClaimants(*x, peers[1:]); n != 1 {
		t.Fatalf("a peer that is none of the candidates counts: %d", n)
	}

	history.recordSuccess("b", false)
	if n := history.countClaimants(*x, peers); n != 1 {
		t.Fatalf("a peer that serves us well now still counts: %d", n)
	}

	history.recordSuccess("c", true)
	if n := history.countClaimants(*x, peers); n != 0 {
		t.Fatalf("after the replica moved, %d claims are left", n)
	}
	if *newClaim("entry 5", []byte("x")) != *x || *newClaim("entry 6", []byte("x")) == *x || *newClaim("seal 5", []byte("x")) == *x {
		t.Fatal("claims are not told apart")
	}
}
