package p2p

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/memnet" // testnet would be an import cycle
	"github.com/bizra/bizra/test/kit/check"
)

const (
	onTCP  = "/ip4/127.0.0.1/tcp/0"
	onQUIC = "/ip4/127.0.0.1/udp/0/quic-v1"
	// patience is how long a test waits for an expected event.
	patience = check.Patience
)

func discardLogger() *slog.Logger { return slog.New(slog.NewTextHandler(io.Discard, nil)) }

// assertConsistently polls for a while and fails if the condition becomes false.
func assertConsistently(t *testing.T, what string, during time.Duration, condition func() bool) {
	t.Helper()
	deadline := time.After(during)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()

	for {
		if !condition() {
			t.Fatalf("did not last: %s", what)
		}
		select {
		case <-deadline:
			return
		case <-tick.C:
		}
	}
}

// checkGoroutineLeaks fails the test if goroutines of this package, or of the packages in others, still run after it. Call it
// first, because cleanups run in reverse order.
func checkGoroutineLeaks(t *testing.T, others ...string) {
	t.Helper()
	owners := append([]string{"github.com/bizra/bizra/p2p."}, others...)
	leaked := func() string {
		buf := make([]byte, 4<<20)
		stacks := strings.Split(string(buf[:runtime.Stack(buf, true)]), "\n\n")
		for _, s := range stacks[1:] { // the first is the current goroutine
			if strings.Contains(s, "testing.tRunner(") || strings.Contains(s, "testing.(*T).Run(") {
				continue
			}
			for _, o := range owners {
				if strings.Contains(s, o) {
					return s
				}
			}
		}

		return ""
	}
	t.Cleanup(func() {
		deadline := time.After(patience)
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()

		for {
			s := leaked()
			if s == "" {
				return
			}
			select {
			case <-deadline:
				t.Errorf("a goroutine outlives the test:\n%s", s)
				return
			case <-tick.C:
			}
		}
	})
}

func newHost(t *testing.T, key *pci.PrivateKey, listen ...string) host.Host {
	t.Helper()
	if len(listen) == 0 {
		listen = []string{onTCP}
	}
	return newHostWith(t, Config{Key: key, Listen: listen, IsNode: everyPeer})
}

func everyPeer(peer.ID) bool { return true }

// hostsInMemory returns a function that adds hosts to a new network in memory, for a test in virtual time.
func hostsInMemory(t *testing.T) func(*pci.PrivateKey) host.Host {
	network := memnet.New(memnet.Config{Latency: func(_, _ peer.ID) time.Duration { return time.Millisecond }})
	return func(key *pci.PrivateKey) host.Host {
		h, err := network.NewHost(HostKey(key))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = h.Close() })
		return h
	}
}

func newHostWith(t *testing.T, cfg Config) host.Host {
	t.Helper()
	h, err := NewHost(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = h.Close() })
	return h
}

func addrInfo(h host.Host) peer.AddrInfo { return peer.AddrInfo{ID: h.ID(), Addrs: h.Addrs()} }

// joinAddress returns a host's address as --join expects it.
func joinAddress(h host.Host) string { return fmt.Sprintf("%s/p2p/%s", h.Addrs()[0], h.ID()) }

func connect(t *testing.T, from, to host.Host) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if err := from.Connect(ctx, addrInfo(to)); err != nil {
		t.Fatalf("connect: %v", err)
	}
}

func newAccess(t *testing.T, region string, d *federation.Document) *Access {
	t.Helper()
	return newAccessWith(t, AccessConfig{Region: region}, d)
}

func newAccessWith(t *testing.T, cfg AccessConfig, d *federation.Document) *Access {
	t.Helper()
	if cfg.Logger == nil {
		cfg.Logger = discardLogger()
	}

	a := NewAccess(cfg)
	if d != nil {
		if err := a.SetDocument(d); err != nil {
			t.Fatal(err)
		}
	}

	return a
}

func idOf(t *testing.T, key *pci.PrivateKey) peer.ID {
	t.Helper()
	id := PeerID(key.Public())
	return id
}

func closeOnCleanup(t *testing.T, c io.Closer) {
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
}

// fastTiming makes a peer manager react within milliseconds.
func fastTiming(change ...func(*timing)) *timing {
	fast := defaultTiming()
	fast.tick = 20 * time.Millisecond
	fast.redialMin = 20 * time.Millisecond
	fast.redialMax = 200 * time.Millisecond
	for _, c := range change {
		c(fast)
	}
	return fast
}

// advanceClock advances virtual time. It works only inside a synctest bubble.
func advanceClock(d time.Duration) { <-time.After(d) }

// replicaLookup returns an [AccessConfig.ReadReplica] for a ledger that has these read replicas.
func replicaLookup(ids ...peer.ID) func(peer.ID) (time.Time, error) {
	return func(id peer.ID) (time.Time, error) {
		if !slices.Contains(ids, id) {
			return time.Time{}, ErrUnauthorized
		}
		return time.Time{}, nil
	}
}

// newAccessWithReplicas returns the [Access] of a node in region a, whose ledger lists these read replicas.
func newAccessWithReplicas(t *testing.T, fed *fsmtest.Federation, ids ...peer.ID) *Access {
	t.Helper()
	return newAccessWith(t, AccessConfig{Region: "a", ReadReplica: replicaLookup(ids...)}, fed.Document)
}

// addCachedReplica makes a peer a read replica for lifetime, as if a ledger lookup had been cached.
func addCachedReplica(a *Access, id peer.ID, lifetime time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.replicaCache[id] = time.Now().Add(lifetime)
	a.replicaCacheVersion++
}

func startPeerManager(t *testing.T, h host.Host, a *Access, cfg PeerManagerConfig) *PeerManager {
	t.Helper()
	cfg.Logger = discardLogger()
	if cfg.timing == nil {
		cfg.timing = fastTiming()
	}

	pm, err := NewPeerManager(h, a, cfg)
	if err != nil {
		t.Fatal(err)
	}

	closeOnCleanup(t, pm)
	return pm
}

func areConnected(a, b host.Host) bool {
	return a.Network().Connectedness(b.ID()) == network.Connected && b.Network().Connectedness(a.ID()) == network.Connected
}

func testAddr(n int) ma.Multiaddr {
	return ma.StringCast(fmt.Sprintf("/ip4/10.0.%d.%d/tcp/4001", n/250, n%250+1))
}
