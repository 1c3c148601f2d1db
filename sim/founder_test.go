package sim

import (
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	snapshots "github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

// addRegions adds regions one by one, as the guide does.
func (w *testbed) addRegions(t *testing.T, names ...string) {
	for _, name := range names {
		region := w.NewRegion(name)
		w.adoptDocument(t, func(d *federation.Document) { d.Regions = append(d.Regions, region) })
		w.startNewRegion(t, name)
		w.sleepAndAudit(t, 20*time.Second)
	}
}

// sideLedger is a ledger of region a that its operator makes beside the real one.
type sideLedger struct {
	t         *testing.T
	m         *fsm.Machine
	index     uint64
	snapshots *snapshots.Dir
}

func newSideLedger(t *testing.T, documents func([32]byte) ([]byte, bool)) *sideLedger {
	m, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: "a", Document: documents})
	check.NoError(t, err)
	return &sideLedger{t: t, m: m, snapshots: snapshots.NewDir(t.TempDir())}
}

func (s *sideLedger) apply(command []byte) fsm.Result {
	s.index++
	results, err := s.m.Apply([]fsm.Command{{Index: s.index, Term: 1, Data: command}})
	check.NoError(s.t, err)
	for _, r := range results[0].Receipts {
		if !r.Accepted() {
			s.t.Fatalf("a proof of the side ledger was refused: %+v", r)
		}
	}
	return results[0]
}

func (s *sideLedger) openSession(agent *fsmtest.Sender) {
	proof := agent.Sign(action.SessionOpen, map[string]any{"region": "a", "session": fmt.Sprint("x", s.index)}, "")
	s.apply(fsm.EncodeProofs(agent.NowMillis, [][]byte{proof.Canonical()}))
}

// forkLedgerOfA returns the real ledger of a with one more entry, which no checkpoint covers.
func (w *testbed) forkLedgerOfA(t *testing.T, agent string) (s *sideLedger) {
	check.NoError(t, w.Nodes("a")[0].Running().Read(func(v *fsm.View) error {
		s = newSideLedger(t, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			return text, err == nil
		})
		size, _ := v.Ledger().Size()
		entries, err := v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)
		return s.m.ApplyEntries(entries)
	}))
	s.openSession(w.Fed.Agent(agent, w.WallMillis()))
	return s
}

// forgeHistory returns another history of a. It has a snapshot under the first document, in which a alone is a quorum. Only
// the keys of a are used.
func (w *testbed) forgeHistory(t *testing.T, first *federation.Document) *sideLedger {
	const days = 365 // after that many, the hashes of the first day are pruned
	s := newSideLedger(t, nil)
	agent := w.Fed.Agent("invented", w.WallMillis()-(days+1)*fsmtest.DayMillis)
	agent.Follow(first)
	s.apply(fsm.EncodeGenesis(agent.NowMillis, first.Canonical()))
	for range 256 {
		s.openSession(agent)
	}
	for range days {
		agent.NowMillis += fsmtest.DayMillis
		s.openSession(agent)
	}

	s.apply(w.Fed.Certify(s.apply(fsm.EncodeSeal()).Seal))
	list, err := s.snapshots.Update(t.Context(), s.m)
	check.NoError(t, err)
	check.NoError(t, s.m.Prune(t.Context(), list[0].First()))

	second := w.Document(2)
	operator := w.Fed.Operator("a", w.WallMillis())
	operator.Follow(first)
	data := map[string]any{"region": "a", "version": 2, "digest": fmt.Sprintf("%x", second.Digest())}
	s.apply(fsm.EncodeAdopt(operator.NowMillis, operator.Sign(action.FederationAdopt, data, "").Canonical(), second.Canonical()))
	return s
}

// catchUp copies the regions' decisions about the later documents from b's ledger, and returns a checkpoint.
func (s *sideLedger) catchUp(w *testbed) *checkpoint.Checkpoint {
	for version := int64(3); version <= w.Fed.Document.Version; version++ {
		check.NoError(s.t, w.Nodes("b")[0].Running().Read(func(v *fsm.View) error {
			d, err := v.Documents().DecisionOf(version)
			check.NoError(s.t, err)
			step := &entry.DocumentStep{Step: entry.StepAdopt, Version: version, Round: d.Round, Digest: d.Digest, Endorsements: d.Endorsements}
			s.apply(fsm.EncodeDocumentStep(w.WallMillis(), step, w.Document(version).Canonical()))
			return nil
		}))
	}
	return s.apply(fsm.EncodeSeal()).Seal.Checkpoint()
}

// impostor takes the place of a's voter, and serves side ledgers with the ordinary server.
type impostor struct {
	host.Host
	w               *testbed
	region          *byzantineRegion
	capturedHandler network.StreamHandler
	servers         []*follow.Server
}

func (w *testbed) takeOverA(t *testing.T) *impostor {
	region := w.makeByzantine("a")
	voter := w.Nodes("a")[0]
	check.NoError(t, voter.Stop())
	h, err := w.Net.NewHost(p2p.HostKey(voter.Key))
	check.NoError(t, err)
	return &impostor{Host: h, w: w, region: region}
}

func (i *impostor) SetStreamHandler(_ protocol.ID, handle network.StreamHandler) {
	i.capturedHandler = handle
}
func (i *impostor) RemoveStreamHandler(protocol.ID) {}

func (i *impostor) newEntriesHandler(s *sideLedger) network.StreamHandler {
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
	check.NoError(s.t, access.SetDocument(i.w.Fed.Document))
	i.servers = append(i.servers, follow.Serve(follow.ServerConfig{
		Host: i, Access: access, Region: "a", Logger: slog.New(slog.DiscardHandler),
		Source: follow.Source{
			Feed:      follow.NewFeed(s.m.Size()),
			Age:       func() time.Duration { return 0 },
			Read:      func(read func(*fsm.View) error) error { return fsm.WithView(s.m, read) },
			Snapshots: func() *snapshots.Dir { return s.snapshots },
		},
		Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
	}))
	return i.capturedHandler
}

func (i *impostor) endStreams() {
	for _, s := range i.servers {
		_ = s.Close()
	}
	i.servers = nil
}

func (i *impostor) stop() { i.endStreams(); _ = i.Close() }

// emptyMirrors shows one uncertified entry and then another. Mirrors that begin again get the result of then.
func (i *impostor) emptyMirrors(one, other *sideLedger, then func() network.StreamHandler) {
	i.Host.SetStreamHandler(p2p.ProtocolEntries, i.newEntriesHandler(one))
	<-time.After(20 * time.Second)
	i.endStreams()

	before, after := i.newEntriesHandler(other), then()
	var emptied sync.Map
	i.Host.SetStreamHandler(p2p.ProtocolEntries, func(s network.Stream) {
		from := s.Conn().RemotePeer()
		if _, size := rangeOfMirrorOfA(i.w.Node(from)); size == 0 { // the request says so too
			emptied.Store(from, true)
		}
		if _, empty := emptied.Load(from); empty {
			after(s)
		} else {
			before(s)
		}
	})
	<-time.After(40 * time.Second)
}

func rangeOfMirrorOfA(n *world.Node) (first, size int64) {
	if up := n.Running(); up != nil {
		_ = up.ReadMirror("a", func(v *fsm.View) error {
			first, _ = v.Ledger().First()
			size, _ = v.Ledger().Size()
			return nil
		})
	}
	return first, size
}

// collectCosignatures sends a message to regions, and returns their cosignatures of a checkpoint.
func (i *impostor) collectCosignatures(t *testing.T, message []byte, c *checkpoint.Checkpoint, regions ...string) map[string][]byte {
	doc, lines := i.w.Fed.Document, map[string][]byte{}
	for range 3 {
		for _, name := range regions {
			request := &attest.Exchange{Version: 1, Region: "a", Document: doc.Version, Messages: [][]byte{message}, Evidence: []string{}}
			var response attest.Exchange
			check.NoError(t, p2p.CallLimit(t.Context(), i.Host, i.w.Nodes(name)[0].ID, p2p.ProtocolAttest, 160<<10, request, &response))
			for _, m := range response.Messages {
				if s, err := attest.Open(m, doc); err == nil && s.Kind == attest.KindCosignature && *s.Checkpoint == *c {
					lines[s.Region] = s.Line
				}
			}
		}
		<-time.After(2 * time.Second)
	}
	return lines
}

func (w *testbed) certifyEntriesOfA(t *testing.T) (c *checkpoint.Checkpoint) {
	w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 3))
	w.sleepAndAudit(t, 10*time.Second)
	check.NoError(t, w.Nodes("a")[0].Running().Read(func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		check.NoError(t, err)
		c, _, err = certificate.Verify(note, w.Fed.Document)
		return err
	}))
	return c
}

// The founder was a quorum by itself under version 1. It makes the other regions discard their mirrors, and then offers
// a snapshot of an invented history with a certificate of that version. They are honest and keep all entries.
func TestStateSync_InitialRegionCannotRewriteLedger(t *testing.T) {
	initialRegionAlone := func(c *world.Config) {
		c.Regions, c.Voters, c.ReadReplicas = 1, 1, 0
		c.OwnLedgers, c.Prunes, c.NoMemo = true, true, true
		c.Change = fsmtest.OpenRegistration
		c.Configure = func(_ *world.Node, cfg *node.Config) { cfg.Keep = retention.All }
	}

	for _, others := range [][]string{{"b"}, {"b", "c", "d"}} {
		t.Run(fmt.Sprint(1+len(others), " regions"), func(t *testing.T) {
			withTestbed(t, initialRegionAlone, func(t *testing.T, w *testbed) {
				first := w.Fed.Document
				w.addRegions(t, others...)
				old := w.certifyEntriesOfA(t)

				one, other := w.forkLedgerOfA(t, "one"), w.forkLedgerOfA(t, "other")
				invented := w.forgeHistory(t, first)
				rewritten := invented.catchUp(w)

				a := w.takeOverA(t)
				defer a.stop()
				a.emptyMirrors(one, other, func() network.StreamHandler { return a.newEntriesHandler(invented) })

				note, err := checkpoint.Sign(rewritten, w.Fed.LogKeys["a"])
				check.NoError(t, err)
				lines := a.collectCosignatures(t, a.region.message(attest.KindCheckpoint, note), rewritten, others...)
				if len(lines) > 0 {
					t.Errorf("%d regions cosigned a history that contradicts the %d certified entries", len(lines), old.Size)
				}

				for _, name := range others {
					if _, size := rangeOfMirrorOfA(w.Nodes(name)[0]); size > 0 {
						t.Errorf("the mirror in %s has %d entries, want it to refuse the snapshot", name, size)
					}
					w.wantSnapshotAlarm(t, name, "a")
				}
			})
		})
	}
}

func (w *testbed) wantSnapshotAlarm(t *testing.T, by, about string) {
	t.Helper()
	alarm := w.findAlarm(attest.AlarmUnproven, by, about)
	if !strings.Contains(fmt.Sprint(alarm), "too few regions vouch") {
		t.Errorf("got the alarms %+v, want one of %s about the snapshot of %s", w.Auditor.Raised(), by, about)
	}
}

// The others mirror a new generation from scratch, and it gets no certificate before they have done so.
func TestStateSync_ReadmitsPrunedRegion(t *testing.T) {
	withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		w.appendAndPruneTile(t, 6)

		keeps := w.ledgerPrefixOf(t, "a")
		w.adoptDocument(t, func(d *federation.Document) { w.setReadmission(t, d, "a", keeps) })

		w.awaitAttested(t, 2*time.Minute, "a", w.mustSubmit(t, "a", 1))
		w.wantAllPrunedWithoutAlarm(t)
	})
}

// When the region returns, every certificate needs its vote, and one signer of the latest snapshot has left.
func TestStateSync_RegionAwayDuringRemovalCosignsAgain(t *testing.T) {
	withTestbed(t, pruningRegions(4), func(t *testing.T, w *testbed) {
		w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
		away := w.Nodes("c")
		for _, n := range away {
			check.NoError(t, n.Stop())
		}

		w.appendAndPruneTile(t, 6)
		w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("d") })
		check.NoError(t, world.StartStopped(away))

		w.awaitAttested(t, 5*time.Minute, "a", w.mustSubmit(t, "a", 1))
	})
}
