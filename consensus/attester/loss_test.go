package attester

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testnet"
	"github.com/bizra/bizra/test/kit/testregion"
)

// lossFixture has region a of a federation. The test controls its ledger and what the peers say.
type lossFixture struct {
	t                *testing.T
	net              *testnet.Net
	region           *testregion.Region
	sealedCheckpoint checkpoint.Checkpoint
	dir              string

	document   atomic.Pointer[federation.Document]
	leaderless atomic.Bool
	closers    []func() error
}

func runLossFixture(t *testing.T, regions int, run func(*testing.T, *lossFixture)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		b := &lossFixture{t: t, net: testnet.New(regions, 3, 1), dir: dir}
		b.region = testregion.New(t, b.net.Fed, "a")
		b.region.Session("alice", "s1")
		b.sealedCheckpoint = *b.region.Seal().Checkpoint()
		b.document.Store(b.net.Fed.Document)
		b.net.ConnectAll()
		defer b.net.Close()
		defer func() {
			for _, closeIt := range b.closers {
				check.NoError(t, closeIt())
			}
		}()

		run(t, b)
	})
}

// startDetector starts the detector of a voter of region a, which has caught up.
func (b *lossFixture) startDetector(voter int) *LossDetector {
	node := b.net.Nodes["a"][voter]
	d, err := NewLossDetector(LossConfig{
		Region:   "a",
		Document: b.document.Load,
		State:    b.region.Machine,
		CatchUp: func(context.Context) error {
			if b.leaderless.Load() {
				return errors.New("no leader")
			}
			return nil
		},
		Path:       filepath.Join(b.dir, node.Host.ID().String()),
		Host:       node.Host,
		Access:     node.Access,
		Connecting: func() bool { return false },
		Disabled:   func() bool { return false },
		Logger:     testnet.DiscardLogger(),
	})
	check.NoError(b.t, err)

	b.closers = append(b.closers, d.Close)
	d.CaughtUp()
	return d
}

// serveCertificate makes a node respond with a certificate after a delay.
func (b *lossFixture) serveCertificate(node *testnet.Node, delay time.Duration, note []byte, observe func([]byte)) *p2p.Server {
	server := NewCertificateCache().Serve(ServeConfig{
		Host: node.Host, Access: node.Access, Document: b.document.Load, Observe: observe,
		Stored: func(string) ([][]byte, error) {
			<-time.After(delay)
			return [][]byte{note}, nil
		},
	})
	b.closers = append(b.closers, server.Close)
	return server
}

// newCertificate returns a certificate of the region's checkpoint, with its size changed by extraEntries.
func (b *lossFixture) newCertificate(fed *fsmtest.Federation, extraEntries int64) []byte {
	cp := b.sealedCheckpoint
	cp.Size += extraEntries
	cp.OriginLine = fed.Document.OriginLine("a")
	cp.Document = fed.Document.Version
	cp.DocumentDigest = fed.Document.Digest()
	return testregion.Certify(b.t, fed, &cp)
}

func TestLossDetector_RequiresValidCertificateMissingFromLedger(t *testing.T) {
	for name, c := range map[string]struct {
		regions int
		note    func(*lossFixture) []byte
		lost    bool
	}{
		"in the ledger":          {4, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed, 0) }, false},
		"beyond the ledger":      {4, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed, 1) }, true},
		"with another root":      {4, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed, -1) }, true},
		"of one region":          {1, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed, 0) }, false},
		"of one region, beyond":  {1, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed, 1) }, true},
		"under a later document": {4, func(b *lossFixture) []byte { return b.newCertificate(b.net.Fed.Next(fsmtest.Stricter), 1) }, true},
		"without a quorum":       {4, func(b *lossFixture) []byte { return checkpoint.OriginNote(b.newCertificate(b.net.Fed, 1)) }, false},
		"with a bad signature":   {4, func(b *lossFixture) []byte { return fsmtest.ForgeNote(b.newCertificate(b.net.Fed, 1)) }, false},
		"not a certificate":      {4, func(*lossFixture) []byte { return []byte("36 entries") }, false},
		"of retired keys": {4, func(b *lossFixture) []byte {
			next := b.net.Fed.Document.Next()
			next.SetKeys(&next.Regions[0], fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public())
			b.document.Store(next)
			return b.newCertificate(b.net.Fed, 1)
		}, false},
		"of an earlier generation": {4, func(b *lossFixture) []byte {
			next := b.net.Fed.Document.Next()
			next.Regions[0].Generation = next.Version
			b.document.Store(next)
			return b.newCertificate(b.net.Fed, 1)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			runLossFixture(t, c.regions, func(t *testing.T, b *lossFixture) {
				peer := b.net.Nodes["a"][3] // the read replica
				if c.regions > 1 {
					peer = b.net.Nodes["b"][1]
				}
				b.serveCertificate(peer, time.Second, c.note(b), nil)

				d := b.startDetector(0)
				if err := d.Await(t.Context()); (err != nil) != c.lost {
					t.Errorf("the first proof gets %v, want it refused: %t", err, c.lost)
				}

				testnet.Advance(time.Second)
				if err := d.Check(); errors.Is(err, ErrEntriesLost) != c.lost {
					t.Errorf("a second later: %v, want ErrEntriesLost: %t", err, c.lost)
				}
			})
		})
	}
}

func TestLossDetector_BoundsWaitForSlowPeer(t *testing.T) {
	runLossFixture(t, 4, func(t *testing.T, b *lossFixture) {
		b.serveCertificate(b.net.Nodes["b"][1], 2*startupWaitMax, b.newCertificate(b.net.Fed, 1), nil)
		began := time.Now()
		d := b.startDetector(0)
		if err := d.Check(); !errors.Is(err, ErrQueryingPeers) {
			t.Errorf("at the start: %v, want ErrNotAsked", err)
		}

		err := d.Await(t.Context())
		if took := time.Since(began); err != nil || took < startupWaitMax || took > startupWaitMax+2*startupPollInterval {
			t.Errorf("Await returned %v after %v, want nil after %v", err, took, startupWaitMax)
		}

		testnet.Advance(2 * startupWaitMax)
		if err := d.Check(); !errors.Is(err, ErrEntriesLost) {
			t.Errorf("after the late response: %v, want ErrEntriesLost", err)
		}
	})
}

func TestLossDetector_TreatsLagAsTemporary(t *testing.T) {
	runLossFixture(t, 4, func(t *testing.T, b *lossFixture) {
		leader := testregion.New(t, b.net.Fed, "a")
		leader.Session("alice", "s1")
		leader.Seal()
		leader.Session("bob", "s2")

		b.leaderless.Store(true)
		d := b.startDetector(0)
		d.Observe(leader.Certify(leader.Seal()))
		testnet.Advance(time.Minute)
		if d.Check() == nil || d.Lost() != nil {
			t.Errorf("while it lags: %v, and lost: %v; want that it only waits", d.Check(), d.Lost())
		}

		b.region.Session("bob", "s2")
		b.leaderless.Store(false)
		testnet.Advance(time.Minute)
		if err := d.Check(); err != nil {
			t.Errorf("after it has caught up: %v", err)
		}
	})
}

func TestLossDetector_SharesAndPersistsLoss(t *testing.T) {
	runLossFixture(t, 4, func(t *testing.T, b *lossFixture) {
		follower := b.startDetector(1)
		server := b.serveCertificate(b.net.Nodes["a"][1], 0, nil, follower.Observe)
		leader := b.startDetector(0)
		testnet.Advance(time.Minute)

		leader.Observe(b.newCertificate(b.net.Fed, 10))
		leader.Observe(b.newCertificate(b.net.Fed, 0)) // a replay must not displace it
		testnet.Advance(time.Second)
		check.NoError(t, errors.Join(leader.Close(), follower.Close(), server.Close()))

		b.leaderless.Store(true)
		restarted := b.startDetector(1)
		if err := restarted.Check(); !errors.Is(err, ErrEntriesLost) {
			t.Errorf("the follower after a restart without peers: %v, want ErrEntriesLost", err)
		}

		next := b.net.Fed.Document.Next()
		next.Regions[0].Generation = next.Version
		b.document.Store(next)
		testnet.Advance(time.Minute)
		_, err := os.Stat(restarted.cfg.Path)
		if restarted.Check() != nil || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("in the next generation: %v, and its file: %v; want neither", restarted.Check(), err)
		}
	})
}

func TestLossDetector_VerifiesSavedCertificate(t *testing.T) {
	for name, sign := range map[string]func([]byte) []byte{"valid": bytes.Clone, "forged": fsmtest.ForgeNote} {
		t.Run(name, func(t *testing.T) {
			runLossFixture(t, 4, func(t *testing.T, b *lossFixture) {
				path := filepath.Join(b.dir, b.net.Nodes["a"][0].Host.ID().String())
				check.NoError(t, os.WriteFile(path, sign(b.newCertificate(b.net.Fed, 1)), 0o600))

				d := b.startDetector(0)
				if err := d.Lost(); (err != nil) != (name == "valid") {
					t.Errorf("with a %s certificate in its file, Lost returns %v", name, err)
				}

				next := b.net.Fed.Document.Next()
				next.SetKeys(&next.Regions[0], fsmtest.Key("log").Public(), fsmtest.Key("cosign").Public())
				b.document.Store(next)
				if err := d.Lost(); err != nil {
					t.Errorf("after its keys were retired, Lost returns %v", err)
				}
			})
		})
	}
}
