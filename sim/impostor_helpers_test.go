package sim

import (
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
	"github.com/bizra/bizra/test/kit/check"
)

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

// impostor takes the place of a's voter, and serves side ledgers with the ordinary server.
type impostor struct {
	host.Host
	w               *testbed
	region          *byzantineRegion
	capturedHandler network.StreamHandler
	servers         []*follow.Server
}

// takeOverA makes region a Byzantine, stops its voter, and starts an impostor with the same node key.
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

// newEntriesHandler starts a server for a side ledger, and returns its stream handler without registering it.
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
			request := &attest.Exchange{Version: 1, Region: "a", To: name, Document: doc.Version, Messages: [][]byte{message}}
			var response attest.Exchange
			err := p2p.CallLimit(t.Context(), i.Host, i.w.Nodes(name)[0].ID, p2p.ProtocolAttest, 160<<10, request, &response)

			// A timeout is expected if the region neither votes nor refuses.
			if remote, ok := errors.AsType[*p2p.RemoteError](err); !ok || remote.Code != p2p.CodeTimeout {
				check.NoError(t, err)
			}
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

// forgedLedger is a [sideLedger] of any region.
type forgedLedger struct {
	*sideLedger
	w      *testbed
	region string
}

func (l *forgedLedger) read(read func(*fsm.View) error) error { return fsm.WithView(l.m, read) }

func (l *forgedLedger) endorse(text []byte) []federation.Endorsement {
	return []federation.Endorsement{{Region: l.region, Signature: fsmtest.Sign(l.w.Fed.Cosign[l.region], text)}}
}

func (l *forgedLedger) applyDocumentStep(step *entry.DocumentStep, document []byte) {
	before := l.m.Size()
	l.apply(fsm.EncodeDocumentStep(l.w.WallMillis(), step, document))
	if l.m.Size() == before {
		l.t.Fatalf("the side ledger of %s refused the step %s", l.region, step.Step)
	}
}

// adoptAndReport adopts a true document, and publishes a complete report without locks.
func (l *forgedLedger) adoptAndReport(doc *federation.Document, decision *federation.Decision) {
	l.apply(fsm.EncodeTakeLocks(doc.Version-1, nil))
	l.applyDocumentStep(&entry.DocumentStep{
		Step: entry.StepAdopt, Version: doc.Version, Digest: doc.Digest(),
		Round: decision.Round, Endorsements: decision.Endorsements,
	}, doc.Canonical())

	report, err := fsm.Query(l.m, func(v *fsm.View) ([32]byte, error) { return v.NextLockReportDigest(doc.Version) })
	check.NoError(l.t, err)
	l.applyDocumentStep(&entry.DocumentStep{
		Step: entry.StepReport, Version: doc.Version, Report: report, Endorsements: l.endorse(doc.ReportText(report)),
	}, nil)
}

func (w *testbed) emptyLedger(t *testing.T, region string, documents func([32]byte) ([]byte, bool)) *forgedLedger {
	machine, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: region, Document: documents})
	check.NoError(t, err)
	return &forgedLedger{sideLedger: &sideLedger{t: t, m: machine}, w: w, region: region}
}

func (w *testbed) copyLedger(t *testing.T, region string, read func(func(*fsm.View) error) error) (copied *forgedLedger) {
	check.NoError(t, read(func(v *fsm.View) error {
		copied = w.emptyLedger(t, region, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			return text, err == nil
		})
		size, err := v.Ledger().Size()
		check.NoError(t, err)
		entries, err := v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)
		return copied.m.ApplyEntries(entries)
	}))
	return copied
}

// copyWithCheckpoints copies an honest region's ledger with its checkpoints, because the auditor compares them by
// number.
func (w *testbed) copyWithCheckpoints(t *testing.T, region string) (copied *forgedLedger) {
	check.NoError(t, w.Nodes(region)[0].Read(func(v *fsm.View) error {
		copied = w.emptyLedger(t, region, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			return text, err == nil
		})
		size, err := v.Ledger().Size()
		check.NoError(t, err)
		entries, err := v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)

		for number := range v.CheckpointCount() {
			unsigned, err := v.CheckpointAt(number)
			check.NoError(t, err)
			check.NoError(t, copied.m.ApplyEntries(entries[copied.m.Size():unsigned.Size]))
			copied.apply(fsm.EncodeSeal())
		}
		return copied.m.ApplyEntries(entries[copied.m.Size():])
	}))
	return copied
}

// impersonate takes the place of a stopped node.
func (w *testbed) impersonate(t *testing.T, n *world.Node) *impostor {
	host, err := w.Net.NewHost(p2p.HostKey(n.Key))
	check.NoError(t, err)
	return &impostor{Host: host, w: w}
}

// serveLedgers serves a ledger to each region in the map, and nothing to the others.
func (i *impostor) serveLedgers(byRegion map[string]*forgedLedger) {
	i.endStreams()
	handlers := map[string]network.StreamHandler{}
	for reader, side := range byRegion {
		access := p2p.NewAccess(p2p.AccessConfig{Region: side.region})
		check.NoError(side.t, access.SetDocument(side.m.ActiveDocument()))
		i.servers = append(i.servers, follow.Serve(follow.ServerConfig{
			Host: i, Access: access, Region: side.region, Logger: slog.New(slog.DiscardHandler),
			Source: follow.Source{
				Feed: follow.NewFeed(side.m.Size()),
				Age:  func() time.Duration { return 0 },
				Read: side.read,
			},
			Mirror: func(string) (follow.Source, bool) { return follow.Source{}, false },
		}))
		handlers[reader] = i.capturedHandler
	}

	i.Host.SetStreamHandler(p2p.ProtocolEntries, func(s network.Stream) {
		if from := i.w.Node(s.Conn().RemotePeer()); from != nil && handlers[from.Region] != nil {
			handlers[from.Region](s)
		} else {
			_ = s.Reset()
		}
	})
}

// askToCosignFork signs the checkpoint of a fork that contradicts a certified one, and returns its cosignatures.
func (i *impostor) askToCosignFork(
	t *testing.T, fork *forgedLedger, certified, rewritten *checkpoint.Checkpoint, regions ...string,
) (note []byte, lines map[string][]byte) {
	root, err := fsm.Query(fork.m, func(v *fsm.View) ([32]byte, error) { return v.Ledger().Root(certified.Size) })
	check.NoError(t, err)
	if root == certified.Root {
		t.Fatal("the fork does not contradict the certificate")
	}

	note, err = checkpoint.Sign(rewritten, i.w.Fed.LogKeys["a"])
	check.NoError(t, err)
	return note, i.collectCosignatures(t, i.region.encodeMessage(attest.KindCheckpoint, note), rewritten, regions...)
}

// certifyUnaudited returns the certified checkpoint of a new entry of a. It bypasses the auditor, which would miss that
// entry in the mirrors of a fork.
func (w *testbed) certifyUnaudited(t *testing.T) (certified *checkpoint.Checkpoint) {
	outcomes, err := w.Leader("a").Running().Submit(t.Context(), [][]byte{w.SignSessionOpen("a", "certified")})
	check.NoError(t, err)
	w.awaitAttested(t, time.Minute, "a", outcomes[0].Receipt.Index)
	w.sleepAndAudit(t, 10*time.Second)

	check.NoError(t, w.Leader("a").Read(func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		check.NoError(t, err)
		certified, _, err = certificate.Verify(note, w.Fed.Document)
		return err
	}))
	return certified
}

// forkAndCertify returns a fork of a, and a certified checkpoint that contradicts it. Later checkpoints are delayed.
func (w *testbed) forkAndCertify(t *testing.T) (*forgedLedger, *checkpoint.Checkpoint) {
	w.wantCertificate(t, "a")
	fork := w.copyLedger(t, "a", w.Nodes("a")[0].Read)
	fork.openSession(w.Fed.Agent("fork", w.WallMillis()))
	certified := w.certifyUnaudited(t)
	w.makeByzantine("a").Silent.Store(true)
	return fork, certified
}
