package sim

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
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

// plantedAgent is in the false state, although no entry registers it.
const plantedAgent = "planted"

// Region b imports a false state under retired keys, and then learns of their retirement. If b still stands behind that
// state, it makes f+1 with the liar, and c and d import it too.
func TestStateSync_StaleRegionDoesNotSpreadFalseState(t *testing.T) {
	withFalseStateInB(t, func(t *testing.T, w *testbed, a *stateForger) {
		note, err := checkpoint.Sign(a.latest, w.Fed.LogKeys["a"])
		check.NoError(t, err)
		message := a.region.encodeMessage(attest.KindCheckpoint, note)

		if lines := a.collectCosignatures(t, message, a.latest, "b"); len(lines) > 0 {
			t.Error("b cosigned a false state under the active keys")
		}

		// Region b must not see the fork, or it would discard its mirror too.
		w.partitionAFrom("b")
		a.emptyMirrors(a.one, a.other, func() network.StreamHandler { return a.newEntriesHandler(a.forged) })
		<-time.After(2 * time.Minute)

		for _, name := range []string{"c", "d"} {
			if _, asked := a.askedBy.Load(name); !asked {
				t.Errorf("%s never asked a for a voucher, want it to have examined the snapshot", name)
			}
			if w.hasFalseState(name) {
				t.Errorf("%s imported the false state, want it to refuse the snapshot", name)
			} else if _, size := rangeOfMirrorOfA(w.Nodes(name)[0]); size > 0 {
				t.Errorf("the mirror in %s has %d entries, want the attack to have emptied it", name, size)
			}
		}

		w.partitionAFrom()
		lines := a.collectCosignatures(t, message, a.latest, "b", "c", "d")
		if len(lines) > 0 {
			t.Errorf("%d regions offer a cosignature of the false state, want none", len(lines))
		}

		_, err = certificate.Assemble(note, lines, w.Fed.Document)
		if err == nil || w.isAttested("a", a.latest.Size-1) {
			t.Error("the false state has a certificate under the active keys")
		}
	})
}

// The real voter of a returns with the true ledger, and needs the vote of b.
func TestStateSync_StaleRegionReplacesFalseState(t *testing.T) {
	check.E2E(t)
	withFalseStateInB(t, func(t *testing.T, w *testbed, a *stateForger) {
		a.stop()
		w.partitionAFrom()
		w.stopRegions(t, "d")
		w.startRegions(t, "a")

		w.wantCertificate(t, "a")
		if w.hasFalseState("b") {
			t.Error("b still has the false state, want it to have rebuilt its mirror")
		}
	})
}

// stateForger has taken the place of a's voter. It has the keys of a, and the retired keys of c and d.
type stateForger struct {
	*impostor
	forged     *sideLedger            // true entries, false state
	latest     *checkpoint.Checkpoint // of forged, under the active keys
	one, other *sideLedger            // for [impostor.emptyMirrors]
	askedBy    sync.Map               // regions that asked for a voucher
}

// withFalseStateInB calls run when b has imported a false state of a under retired keys, and has since adopted the
// active ones. Regions c and d have true mirrors, have not voted for a under the active keys, and cannot reach a.
func withFalseStateInB(t *testing.T, run func(*testing.T, *testbed, *stateForger)) {
	// The side ledgers are replayed from entry 0.
	keepAll := func(c *world.Config) {
		pruningVoters(4)(c)
		c.Configure = func(_ *world.Node, cfg *node.Config) { cfg.Keep = retention.All }
	}

	withTestbed(t, keepAll, func(t *testing.T, w *testbed) {
		w.wantCertificate(t, "a")
		w.stopRegions(t, "b")
		snapshotSize := w.ageLedgerOfA(t)

		w.makeByzantine("a").Silent.Store(true)
		w.rotateKeys(t, "c")
		w.rotateKeys(t, "d")
		w.sleepAndAudit(t, 20*time.Second)

		a := &stateForger{one: w.forkLedgerOfA(t, "one"), other: w.forkLedgerOfA(t, "other")}
		var later [][]byte
		a.forged, later = w.forgeSnapshot(t, snapshotSize)

		w.partitionAFrom("c", "d")
		a.impostor = w.takeOverA(t)
		defer a.stop()
		defer a.serveVouchers(t).Close()

		a.deceiveB(t, later)
		run(t, w, a)
	})
}

// ageLedgerOfA moves the horizon of a past its first tile. It returns a recent size at which a has no checkpoint, so
// that a forged checkpoint of that size is no evidence against a.
func (w *testbed) ageLedgerOfA(t *testing.T) (unsealedSize int64) {
	submitBatch := func(name string, count int) (last int64) {
		var proofs [][]byte
		for i := range count {
			proofs = append(proofs, w.SignSessionOpen("a", fmt.Sprint(name, i)))
		}
		outcomes, err := w.Leader("a").Running().Submit(t.Context(), proofs)
		check.NoError(t, err)
		return outcomes[count-1].Receipt.Index
	}

	submitBatch("tile", ledger.TileWidth)
	for range 6 {
		w.advanceDay(t)
	}

	last := submitBatch("pair", 2)
	w.awaitAttested(t, time.Minute, "a", last)
	return last
}

// forgeSnapshot returns a pruned ledger with the first size entries of a, and the entries that follow. Its snapshot has
// a false state, and a certificate under the first document.
func (w *testbed) forgeSnapshot(t *testing.T, size int64) (forged *sideLedger, later [][]byte) {
	entries, cfg := w.copyLedgerOfA(t)
	st := store.NewMemory(fsm.Series()...)
	machine, err := fsm.Open(st, cfg)
	check.NoError(t, err)
	check.NoError(t, machine.ApplyEntries(entries[:size]))
	check.NoError(t, machine.Close())

	// The second key tells the machine to add the first to the state commitment.
	record, err := st.Get([]byte("Sagent/agent-of-a"))
	check.NoError(t, err)
	check.NoError(t, st.Commit([]store.Write{
		{Key: []byte("Sagent/" + plantedAgent), Value: record},
		{Key: []byte("PSagent/" + plantedAgent)},
	}))

	machine, err = fsm.Open(st, cfg)
	check.NoError(t, err)
	forged = &sideLedger{t: t, m: machine, snapshots: snapshots.NewDir(t.TempDir())}
	unsigned := forged.apply(fsm.EncodeSeal()).Checkpoint
	forged.apply(fsm.EncodeCertify(unsigned.Number, w.certifyWithRetiredKeys(t, unsigned.Checkpoint())))

	list, err := forged.snapshots.Update(t.Context(), machine)
	check.NoError(t, err)
	check.NoError(t, machine.Prune(t.Context(), list[0].First()))
	return forged, entries[size:]
}

// copyLedgerOfA returns all entries of a, and a configuration that can replay them after a has stopped.
func (w *testbed) copyLedgerOfA(t *testing.T) (entries [][]byte, cfg fsm.Config) {
	documents := map[[32]byte][]byte{}
	check.NoError(t, w.Nodes("a")[0].Running().Read(func(v *fsm.View) error {
		size, err := v.Ledger().Size()
		check.NoError(t, err)
		entries, err = v.Ledger().Entries(0, size, 1<<30)
		check.NoError(t, err)

		// A replay asks for exactly the documents and reports that the entries name.
		replay := newSideLedger(t, func(digest [32]byte) ([]byte, bool) {
			text, err := v.Documents().Text(digest)
			documents[digest] = text
			return text, err == nil
		})
		return replay.m.ApplyEntries(entries)
	}))

	lookUp := func(digest [32]byte) ([]byte, bool) { return documents[digest], documents[digest] != nil }
	return entries, fsm.Config{Region: "a", Document: lookUp}
}

// certifyWithRetiredKeys signs for a, c and d with their first keys, which w.Fed keeps after a change.
func (w *testbed) certifyWithRetiredKeys(t *testing.T, point *checkpoint.Checkpoint) []byte {
	note, err := checkpoint.Sign(point, w.Fed.LogKeys["a"])
	check.NoError(t, err)

	lines := map[string][]byte{}
	for _, name := range []string{"c", "d"} {
		lines[name], err = certificate.Cosign(point.Body(), name, w.Fed.Cosign[name], w.WallMillis()/1000)
		check.NoError(t, err)
	}

	certified, err := certificate.Assemble(note, lines, w.Document(point.Document))
	check.NoError(t, err)
	return certified
}

// deceiveB lets b import the forged snapshot while it reaches only a. Then b gets the later entries, and reaches all.
func (a *stateForger) deceiveB(t *testing.T, later [][]byte) {
	w := a.w
	w.setIsolated(true, "a", "b")
	a.Host.SetStreamHandler(p2p.ProtocolEntries, a.newEntriesHandler(a.forged))
	w.startRegions(t, "b")
	w.waitFor(t, 2*time.Minute, "b to import the false state", func() bool { return w.hasFalseState("b") })

	a.endStreams()
	check.NoError(t, a.forged.m.ApplyEntries(later))
	a.latest = a.forged.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
	a.Host.SetStreamHandler(p2p.ProtocolEntries, a.newEntriesHandler(a.forged))

	w.setIsolated(false, "a", "b")
	w.awaitHandover(t, "b")
	<-time.After(time.Minute)
}

// voucherRequest and voucherResponse are the messages of package mirrorquery.
type voucherRequest struct {
	Checkpoint []byte                 `cbor:"1,keyasint,omitempty"`
	Origin     string                 `cbor:"2,keyasint,omitempty"`
	Heads      [2]checkpoint.TreeHead `cbor:"3,keyasint"`
	Version    int64                  `cbor:"4,keyasint,omitempty"`
}

type voucherResponse struct {
	Signature []byte            `cbor:"1,keyasint,omitempty"`
	Basis     certificate.Basis `cbor:"3,keyasint,omitempty"`
}

// vouch signs any checkpoint with the active cosign key of a.
func (a *stateForger) vouch(point *checkpoint.Checkpoint) (*voucherResponse, error) {
	text := certificate.VoucherText(a.w.Fed.Document, certificate.ActiveKeys, point)
	signature, err := a.w.Fed.Cosign["a"].Sign(text)
	return &voucherResponse{Signature: signature[:], Basis: certificate.ActiveKeys}, err
}

func (a *stateForger) serveVouchers(t *testing.T) *p2p.Server {
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a"})
	check.NoError(t, access.SetDocument(a.w.Fed.Document))
	limits := p2p.Limits{
		RequestBytesMax:  8 << 10,
		ResponseBytesMax: 8 << 10,
		ConcurrentMax:    16,
		PerPeerPerSecond: 100,
		PerPeerBurst:     100,
	}

	handle := func(_ context.Context, from peer.ID, request *voucherRequest) (*voucherResponse, error) {
		point, err := checkpoint.ParseBody(request.Checkpoint)
		if err != nil {
			return nil, err
		}

		a.askedBy.Store(a.w.Node(from).Region, true)
		return a.vouch(point)
	}
	return p2p.Serve(a.Host, access, p2p.ProtocolMirror, limits, handle)
}

// hasFalseState reports whether a region's mirror of a has the planted agent.
func (w *testbed) hasFalseState(region string) (found bool) {
	_ = w.Nodes(region)[0].Running().ReadMirror("a", func(v *fsm.View) error {
		_, err := v.Registry().Agent(plantedAgent)
		found = err == nil
		return nil
	})
	return found
}

// The initial region was a quorum by itself under version 1. It makes the other regions discard their mirrors, and then
// offers a snapshot of an invented history with a certificate of that version. They are honest and keep all entries.
func TestStateSync_InitialRegionCannotRewriteLedger(t *testing.T) {
	initialRegionAlone := func(c *world.Config) {
		c.Regions, c.Voters, c.ReadReplicas = 1, 1, 0
		c.OwnLedgers, c.Prunes, c.NoMemo = true, true, true
		c.Change = fsmtest.OpenRegistration
		c.Configure = func(_ *world.Node, cfg *node.Config) { cfg.Keep = retention.All }
	}

	for _, others := range [][]string{{"b"}, {"b", "c", "d"}} {
		t.Run(fmt.Sprint(1+len(others), " regions"), func(t *testing.T) {
			if len(others) > 1 {
				check.E2E(t)
			}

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
				lines := a.collectCosignatures(t, a.region.encodeMessage(attest.KindCheckpoint, note), rewritten, others...)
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

// forgeHistory returns another history of a. It has a snapshot under the first document, in which a alone is a quorum.
// Only the keys of a are used.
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

	s.apply(w.Fed.Certify(s.apply(fsm.EncodeSeal()).Checkpoint))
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
	return s.apply(fsm.EncodeSeal()).Checkpoint.Checkpoint()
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

func (w *testbed) wantSnapshotAlarm(t *testing.T, by, about string) {
	t.Helper()
	alarm := w.findAlarm(attest.AlarmUnproven, by, about)
	if !strings.Contains(fmt.Sprint(alarm), "too few regions vouch") {
		t.Errorf("got the alarms %+v, want one of %s about the snapshot of %s", w.Auditor.Raised(), by, about)
	}
}

// Region c is away for a week, and d lies: it votes on documents, but withholds its cosignatures. It asks for new keys,
// and so does b. Then c returns, and d stops. If b has also lost its mirror, only a knows the state.
// The votes of b are from two changes ago, when retired keys could have deceived it, so operators must confirm.
func TestStateSync_SurvivesLiarRetiringSnapshotSigners(t *testing.T) {
	for name, losesMirror := range map[string]bool{"b has its mirror": false, "b has only its votes": true} {
		t.Run(name, func(t *testing.T) {
			if !losesMirror {
				check.E2E(t)
			}

			withTestbed(t, pruningVoters(4), func(t *testing.T, w *testbed) {
				w.awaitAttested(t, time.Minute, "a", w.mustSubmit(t, "a", 1))
				check.NoError(t, w.Nodes("c")[0].Stop())
				w.appendAndPruneTile(t, 6)

				w.makeByzantine("d").Silent.Store(true)
				w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "d") })
				w.adoptDocument(t, func(d *federation.Document) { w.setNewKeys(t, d, "b") })

				check.NoError(t, w.Nodes("d")[0].Stop())
				if losesMirror {
					check.NoError(t, w.Nodes("b")[0].RestartWithoutMirror(t.Context(), "a"))
				}
				check.NoError(t, world.StartStopped(w.Nodes("c")))
				if losesMirror {
					w.confirmStateAfterAlarm(t, "b", "a")
				}

				// Without the report of d, only two are complete. So c cannot vote for a or b until d is removed.
				w.wantCertificate(t, "c")
				w.adoptDocument(t, func(d *federation.Document) { d.RemoveRegion("d") })
				w.wantCertificate(t, "a")
				w.wantCertificate(t, "b")
			})
		})
	}
}
