package attest_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
)

// A region that was recovered from a read replica lacks some of its earlier checkpoints, but may get their
// certificates.
func TestOwnCertificate_WithoutCheckpointIsComparedByRoot(t *testing.T) {
	tests := []struct {
		name       string
		sameRoot   bool
		wantAlarms int
	}{
		{"same root", true, 0},
		{"other root", false, 1},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t, 4, 1)
			unsealed := w.sealNextCheckpoint()
			unsealed.Size--
			if test.sameRoot {
				unsealed.Root = w.regions["a"].servedLedger(w, "").root(w, unsealed.Size)
			}

			w.nodes["a-1"].receiveCertificate(unsealed)
			w.wantEvents("a-1: ALARM "+string(attest.AlarmForked), test.wantAlarms)
		})
	}
}

// TestOwnCertificate_FollowerLearnsFromGossipBeforeRaft: a follower applies its region's certificate some Raft
// heartbeats after other regions have received it. It can learn of the certificate from gossip before that.
func TestOwnCertificate_FollowerLearnsFromGossipBeforeRaft(t *testing.T) {
	w := newWorld(t, 4, 3)
	z := w.regions["a"]
	z.appendAndSeal(w, 1)
	for range 5 {
		w.deliver(func(packet) bool { return true })
		for _, n := range w.allNodes() {
			n.syncMirror("a")
		}

		for _, name := range w.regionNames() {
			if name != "a" {
				w.regions[name].commit()
				w.regions[name].applyAll()
			}
		}

		w.tick(3000)
	}

	if len(w.certs["a"]) == 0 {
		t.Fatal("nothing was attested, so nothing was shown")
	}

	const learned = "a-2: learned that a is attested at 2"
	if n := strings.Count(w.transcript.String(), learned); n != 1 {
		t.Errorf("before Raft brought it, the certificate was learned %d times, want 1\n%s", n, w.transcript.String())
	}
	if certified := w.nodes["a-2"].machine.Status().Certified; certified != 0 {
		t.Errorf("%d seals count as attested though the state has no certificate", certified)
	}

	z.commit()
	z.applyAll()
	if n := strings.Count(w.transcript.String(), learned); n != 2 || w.nodes["a-2"].machine.Status().Certified != 1 {
		t.Errorf("once it is in the state it was learned %d times", n)
	}
}

// TestOwnCertificate_CoversCheckpointsOfPreviousDocument: the next certificate covers the checkpoints that waited under the
// previous document.
func TestOwnCertificate_CoversCheckpointsOfPreviousDocument(t *testing.T) {
	w := newWorld(t, 1, 1)
	z, a := w.regions["a"], w.nodes["a-1"]
	z.appendAndSeal(w, 1)
	z.proposed = nil // its certificate is lost
	next := w.fed.Next(fsmtest.Stricter)
	proof := w.fed.Operator("a", w.now).Sign(action.FederationAdopt, next.Adopts(), "")
	z.log = append(z.log, fsm.EncodeAdopt(w.now, proof.Canonical(), next.Document.Canonical()))
	z.applyAll()
	w.fed = next
	z.agent.Follow(next.Document)
	z.appendAndSeal(w, 1)
	z.commit()
	z.applyAll()
	if st := a.machine.Status(); st.Certified != 2 || st.Waiting != 0 || st.Size != a.state.Size() {
		t.Fatalf("status = %+v, want 2 attested seals that cover the ledger, and none waiting\n%s", st, w.transcript.String())
	}

	a.crash()
	a.start()
	if st := a.machine.Status(); st.Certified != 2 {
		t.Fatalf("after a restart: %+v", st)
	}
}

// Raft applies commands while their events still wait for the machine, so an earlier event can load the certificate.
func TestOwnCertificate_IsReportedIfStateIsAheadOfEvents(t *testing.T) {
	w := newWorld(t, 4, 1)
	leader := w.nodes["a-1"]
	sealed := w.sealNextCheckpoint()
	leader.receiveCertificate(sealed)
	leader.region.commit()

	certify := fsm.Command{Index: uint64(len(leader.region.log)), Term: 1, Data: leader.region.log[leader.applied]}
	results, err := leader.state.Apply([]fsm.Command{certify})
	w.mustSucceed(err)

	leader.step(attest.Leading{Leading: false})
	leader.step(attest.Leading{Leading: true})
	for range 2 {
		leader.step(attest.Applied{Result: *results[0].Attested})
		w.wantEvents("a-1: learned that a is attested", 1)
	}
}

// A follower learns late that its region agrees on a checkpoint. Gossip does not repeat the cosignatures that came
// before.
func TestCertify_NewLeaderUsesCosignaturesThatCameBeforeItsCheckpoint(t *testing.T) {
	w := newWorld(t, 4, 3)
	late := w.nodes["a-3"]
	late.crash()
	sealed := w.sealNextCheckpoint()
	for _, id := range []string{"b-1", "c-1"} {
		w.nodes[id].receiveAndVote(sealed)
	}

	var err error
	late.machine, err = attest.New(attest.Config{
		Region: "a", Document: w.fed.Document, Views: late,
		Signer: attest.NewKeys("a", w.fed.LogKeys["a"], w.fed.Cosign["a"]),
	}, w.now)
	w.mustSucceed(err)
	for _, p := range w.sent {
		late.step(attest.Received{Data: p.data})
	}

	w.elect(late)
	w.wantEvents("a-3: propose certificate", 1)
}
