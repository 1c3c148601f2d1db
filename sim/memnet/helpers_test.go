package memnet

import (
	"crypto/ed25519"
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
)

const (
	echo    protocol.ID = "/echo/1"
	latency             = 40 * time.Millisecond
)

// advanceClock advances virtual time, and waits until everything that is due has happened.
func advanceClock(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func testKey(t *testing.T, i int) crypto.PrivKey {
	t.Helper()
	var seed [ed25519.SeedSize]byte
	binary.BigEndian.PutUint64(seed[:], uint64(i)+1)
	key, err := crypto.UnmarshalEd25519PrivateKey(ed25519.NewKeyFromSeed(seed[:]))
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func testNetwork(t *testing.T, count int, change func(*Config)) (*Network, []*Host) {
	t.Helper()
	cfg := Config{Latency: func(peer.ID, peer.ID) time.Duration { return latency }}
	if change != nil {
		change(&cfg)
	}

	n := New(cfg)
	hosts := make([]*Host, count)
	for i := range hosts {
		var err error
		if hosts[i], err = n.NewHost(testKey(t, i)); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { hosts[i].Close() })
	}

	return n, hosts
}

func openStream(t *testing.T, from, to *Host) network.Stream {
	t.Helper()
	s, err := from.NewStream(t.Context(), to.ID(), echo)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func handleEcho(s network.Stream) {
	_, _ = io.Copy(s, s)
	_ = s.Close()
}
