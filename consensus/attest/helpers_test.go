package attest_test

import (
	"strings"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/test/kit/testregion"
)

// sealNextCheckpoint makes region a append two entries and seal them. It returns the checkpoint.
func (w *world) sealNextCheckpoint() *checkpoint.Checkpoint {
	w.regions["a"].appendAndSeal(w, 2)
	unsigned, err := fsm.Query(w.nodes["a-1"].state, (*fsm.View).LastCheckpoint)
	w.mustSucceed(err)
	return unsigned.Checkpoint()
}

// runVotingRounds runs ten rounds. In each, all nodes apply their logs, update their mirror of origin and receive all
// messages, and then the clock advances by millis.
func (w *world) runVotingRounds(origin string, millis int64) {
	for range 10 {
		for _, n := range w.allNodes() {
			n.region.commit()
			n.region.applyAll()
			n.syncMirror(origin)
		}
		w.deliver(func(packet) bool { return true })
		w.tick(millis)
	}
}

// checkpointMessage returns a message with the checkpoint, signed with its origin's log key.
func (w *world) checkpointMessage(c *checkpoint.Checkpoint) []byte {
	w.t.Helper()
	note, err := checkpoint.Sign(c, w.fed.LogKeys[c.Region()])
	w.mustSucceed(err)
	return (&attest.Message{Kind: attest.KindCheckpoint, Document: w.fed.Document.Version, Payload: note}).Encode()
}

// newRequest returns a request of a region that acknowledges nothing.
func (w *world) newRequest(region string, messages ...[]byte) *attest.Exchange {
	return &attest.Exchange{Version: 1, Region: region, Document: w.fed.Document.Version, Messages: messages}
}

func (w *world) regionStatus(n *node, region string) attest.RegionStatus {
	w.t.Helper()
	for _, r := range n.machine.Status().Regions {
		if r.Region == region {
			return r
		}
	}
	w.t.Fatalf("no status of region %s", region)
	return attest.RegionStatus{}
}

// wantEvents checks how often text occurs in the transcript.
func (w *world) wantEvents(text string, want int) {
	w.t.Helper()
	if got := strings.Count(w.transcript.String(), text); got != want {
		w.t.Errorf("got %d events with %q, want %d; the last events:\n%s", got, text, want, lastLines(w.transcript.String(), 12))
	}
}

func lastLines(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

func withOtherRoot(c *checkpoint.Checkpoint) *checkpoint.Checkpoint {
	forged := *c
	forged.Root[0]++
	return &forged
}

func (n *node) receiveCheckpoint(c *checkpoint.Checkpoint) {
	n.step(attest.Received{Data: n.w.checkpointMessage(c)})
}

func (n *node) receiveCertificate(c *checkpoint.Checkpoint) {
	signed := testregion.Certify(n.w.t, n.w.fed, c)
	message := attest.Message{Kind: attest.KindCertificate, Document: c.Document, Payload: signed}
	n.step(attest.Received{Data: message.Encode()})
}

func (n *node) commitAndApply(command []byte) {
	n.region.log = append(n.region.log, command)
	n.apply()
}

// advanceLockTo moves the lock of the node's region on region a to a checkpoint.
func (n *node) advanceLockTo(c *checkpoint.Checkpoint) {
	n.commitAndApply(fsm.EncodeAdvanceLock(c.Document, attestation.LockMove{Origin: "a", To: checkpoint.HeadOf(c)}))
}
