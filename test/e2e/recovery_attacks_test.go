package e2e

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
)

// forgedYear is the date of forged entries. Every later entry of their ledger would have it too.
const forgedYear = 2200

// withStore calls use with the ledger in a stopped node's store.
func withStore(t *testing.T, dir, region string, doc *federation.Document, use func(*fsm.Machine)) {
	st := check.Must(pebblestore.Open(dir, pebblestore.Options{Series: fsm.Series()}))
	machine := check.Must(fsm.Open(st, fsm.Config{Region: region, Own: doc}))
	use(machine)
	check.NoError(t, machine.Close(), st.Sync(), st.Close())
}

// forgeLedger returns a copy of a ledger with one more entry. That is a prepare step, which has no signature.
func forgeLedger(t *testing.T, original *fsm.Machine, region string) *fsm.Machine {
	doc := original.ActiveDocument()
	forged := check.Must(fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: region, Own: doc}))
	check.NoError(t, fsm.WithView(original, func(v *fsm.View) error {
		return forged.ApplyEntries(check.Must(v.Ledger().Entries(0, original.Size(), 1<<30)))
	}))

	next := doc.Next()
	step := &entry.DocumentStep{Step: entry.StepPrepare, Version: next.Version, Round: 1, Digest: next.Digest()}
	at := time.Date(forgedYear, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli()
	index, _ := forged.AppliedIndex()

	_, err := forged.Apply([]fsm.Command{{Index: index + 1, Term: 1, Data: fsm.EncodeDocumentStep(at, step, next.Canonical())}})
	if err != nil || forged.Size() == original.Size() {
		t.Fatalf("cannot forge an entry: %v", err)
	}
	return forged
}

// serveLedger serves a ledger to every caller, as a node of its region would.
func serveLedger(t *testing.T, h host.Host, region string, m *fsm.Machine) {
	access := serveStatus(t, h, voters.NodeStatus{Region: region, Entries: 1 << 20})
	check.NoError(t, access.SetDocument(m.ActiveDocument()))

	server := follow.Serve(follow.ServerConfig{
		Host: h, Access: access, Region: region, Logger: slog.New(slog.DiscardHandler),
		Source: follow.Source{
			Feed: follow.NewFeed(m.Size()),
			Age:  func() time.Duration { return 0 },
			Read: func(read func(*fsm.View) error) error { return fsm.WithView(m, read) },
		},
	})
	t.Cleanup(func() { _ = server.Close() })
}

// The operator of c passes the other regions' voters with --join. Byzantine region d names a voter that the document
// does not list, and serves its mirror of c with one more entry.
func TestRecovery_TakesNoEntryFromAnotherRegion(t *testing.T) {
	t.Parallel()
	a, b, c, d := bootstrapFourRegions(t)
	a.Voters[0].Stop() // so that the certificate needs the mirror of d
	awaitFinality(t, c.Agent("planner", &workload.Record{}, c.Voters...), workload.OpenStep("c", "before"), Patience, nil)
	backup := backUp(c)
	c.Voters[0].Kill()
	d.Voters[0].Stop()

	doc := readDocument(t, c.Document)
	liar := hostAt(t, fsmtest.Key("new voter of d"), "/ip4/127.0.0.1/tcp/0")
	var attested int64
	withStore(t, filepath.Join(d.Voters[0].DataDir, datadir.MirrorDir(doc, "c")), "c", doc, func(mirror *fsm.Machine) {
		attested = mirror.Size()
		serveLedger(t, liar, "c", forgeLedger(t, mirror, "c"))
	})

	flags := append(joinFlags(b), "--join", fmt.Sprintf("%s/p2p/%v", liar.Addrs()[0], liar.ID()), "--timeout", "1s")
	if _, said := restoreFrom(t, c, backup, flags...); !strings.Contains(said, fmt.Sprintf(" %d entries, the latest", attested)) {
		t.Errorf("recover said %q, want it to continue with %d entries", said, attested)
	}
}

// While its voters are down, a read replica follows other replicas, and cannot check their entries' times.
func TestRecovery_RefusesFutureReplicaEntries(t *testing.T) {
	t.Parallel()
	r := BootstrapFederation(t, Options{Name: "fed", Voters: 1}, "a", "b")[0]
	replica := addReadReplica(t, r, r.Voters[0], "reader")
	mustAck(t, r.Agent("agent", &workload.Record{}, r.Voters...), workload.OpenStep(r.Name, "before"))
	awaitEqual(t, []*Node{r.Voters[0], replica})
	r.Voters[0].Kill()
	replica.Stop()

	withStore(t, filepath.Join(replica.DataDir, datadir.DirFollow), r.Name, readDocument(t, r.Document), func(own *fsm.Machine) {
		forged := forgeLedger(t, own, r.Name)
		check.NoError(t, fsm.WithView(forged, func(v *fsm.View) error {
			return own.ApplyEntries(check.Must(v.Ledger().Entries(own.Size(), forged.Size(), 1<<30)))
		}))
	})
	recoveryDrill{t, r, replica, []string{"--yes", "--timeout", "1s"}}.expectRefused(fmt.Sprint(forgedYear))
}

// holdStreams keeps recovery streams to some nodes open, and sends nothing. It calls onFull for each one that is
// refused.
func holdStreams(t *testing.T, key *pci.PrivateKey, onFull func(*Node), at ...*Node) {
	const streamsPerKey = 4

	h := check.Must(p2p.NewHost(p2p.Config{Key: key}))
	ctx, cancel := context.WithCancel(t.Context())
	var holding sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		_ = h.Close()
		holding.Wait()
	})

	for _, n := range at {
		target := check.Must(p2p.ParseAddress(n.Ready.Address))
		for range streamsPerKey {
			holding.Go(func() {
				for periodic.Sleep(ctx, 100*time.Millisecond) == nil {
					_ = p2p.Connect(ctx, h, target) // the next line fails too
					if s, err := h.NewStream(ctx, target.ID, p2p.ProtocolRecover); err == nil {
						_, _ = s.Write(nil) // sends the name of the protocol
						_, _ = io.Copy(io.Discard, s)
						_ = s.Reset()
						onFull(n)
					}
				}
			})
		}
	}
}

// Six keys that no region knows take all streams that a voter allows unknown peers.
func TestRecovery_IsNotBlockedByIdleStreams(t *testing.T) {
	t.Parallel()
	a, b, c, d := bootstrapFourRegions(t)
	agent := c.Agent("planner", &workload.Record{}, c.Voters...)
	awaitFinality(t, agent, workload.OpenStep("c", "before"), Patience, nil)
	backup := backUp(c)
	for i := range 3 {
		awaitFinality(t, agent, workload.OpenStep("c", fmt.Sprint("after-the-backup-", i)), Patience, nil)
	}
	c.Voters[0].Kill()

	others := []*Node{a.Voters[0], b.Voters[0], d.Voters[0]}
	var full sync.Map
	for i := range 6 {
		holdStreams(t, fsmtest.Key(fmt.Sprint("stranger", i)), func(n *Node) { full.Store(n, true) }, others...)
	}
	for _, n := range others {
		check.Eventually(t, Patience, n.Name+" has no free stream", func() bool {
			_, isFull := full.Load(n)
			return isFull
		})
	}

	if _, said := restoreFrom(t, c, backup, append(joinFlags(a, b, d), "--timeout", "20s")...); !strings.Contains(said, "access accept") {
		t.Errorf("recover said %q, want it to ask for the attested entries after the backup", said)
	}
}
