package attester

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
)

// TestExchange_CertifiesWithoutGossip: if all gossip is lost, streams deliver everything.
func TestExchange_CertifiesWithoutGossip(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for _, name := range []string{"a", "c"} {
			f.regions[name].appendAndSeal()
		}
		took := f.waitUntil(time.Minute, "certificates of a and c", func() bool {
			return f.regions["a"].isCertified(1) && f.regions["c"].isCertified(1)
		})
		t.Logf("after %v, %v exchanges", took, f.exchangeCount("asked"))
		if f.exchangeCount("asked") == 0 || f.exchangeCount("answered") == 0 {
			t.Error("there were no exchanges")
		}
	})
}

// TestExchange_ReachesLeaderDespiteStoppedVoter: exchanges rotate among the voters, so they reach the leader even if
// another voter is down.
func TestExchange_ReachesLeaderDespiteStoppedVoter(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for _, name := range []string{"b", "c", "d"} {
			z := f.regions[name]
			z.setLeader(z.voters[2])
			z.voters[0].stop()
		}

		f.regions["a"].appendAndSeal()
		took := f.waitUntil(2*time.Minute, "a certificate", func() bool { return f.regions["a"].isCertified(1) })
		t.Logf("after %v", took)
		if f.exchangeCount("failed") == 0 {
			t.Error("nobody was asked who is down")
		}
	})
}

// TestExchange_RotatesAmongVoters: if the first voter of a region is down and its leader starts no exchange, another
// voter is asked.
func TestExchange_RotatesAmongVoters(t *testing.T) {
	runFederation(t, 4, false, func(t *testing.T, f *testFederation) {
		for _, name := range []string{"b", "c", "d"} {
			z := f.regions[name]
			z.setLeader(nil)
			slices.MinFunc(z.voters, func(x, y *voter) int { return cmp.Compare(x.node.Host.ID(), y.node.Host.ID()) }).stop()
		}
		f.regions["a"].appendAndSeal()
		f.waitUntil(2*time.Minute, "answers", func() bool { return f.exchangeCount("asked") >= 3 })
		if f.exchangeCount("failed") == 0 {
			t.Error("nobody was asked who is down")
		}
	})
}

// TestExchange_RejectsInvalidAndExcessRequests: a node rejects exchanges from its own region, in the name of another
// region, of another version, or beyond the limits.
func TestExchange_RejectsInvalidAndExcessRequests(t *testing.T) {
	runFederation(t, 4, true, func(t *testing.T, f *testFederation) {
		a, b := f.regions["a"].voters, f.regions["b"].voters
		call := func(from, to *voter, x *attest.Exchange) error {
			var response attest.Exchange
			return p2p.Call(context.Background(), from.node.Host, to.node.Host.ID(), p2p.ProtocolAttest, x, &response)
		}
		valid := &attest.Exchange{Version: 1, Region: "b", Document: 1}
		if err := call(b[0], a[0], valid); err != nil {
			t.Fatal(err)
		}

		f.net.Connect(a[1].node, a[0].node)
		if err := call(a[1], a[0], valid); err == nil {
			t.Error("a voter of the own region was answered")
		}
		if n := a[0].driver.server.Stats().Refused; n != 1 {
			t.Errorf("%d streams were refused, want 1", n)
		}

		var remoteErr *p2p.RemoteError
		for name, x := range map[string]*attest.Exchange{
			"another version": {Version: 2, Region: "b"}, "another region": {Version: 1, Region: "c"},
			"too many": {Version: 1, Region: "b", Messages: make([][]byte, attest.ExchangeMessagesMax+1)},
		} {
			if err := call(b[0], a[0], x); !errors.As(err, &remoteErr) {
				t.Errorf("%s: %v", name, err)
			}
		}

		var calls sync.WaitGroup
		for range perPeerBurst + 4 {
			calls.Go(func() { _ = call(b[0], a[0], valid) })
		}

		calls.Wait()
		if n := a[0].driver.server.Stats().Busy; n == 0 {
			t.Error("a peer may open as many exchanges as it likes")
		}
	})
}
