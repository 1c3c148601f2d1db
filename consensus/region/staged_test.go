package region

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// longLog keeps the whole Raft log, and takes no snapshot for its length.
func longLog(_ *realNode, cfg *Config) {
	cfg.SnapshotEntries = 1 << 20
	cfg.TrailingEntries = 1 << 20
}

// wantAttachment waits until a voter has a ledger entry, which must then have exactly one attachment.
func (c *realRegion) wantAttachment(n *realNode, entry int64, want string) {
	c.t.Helper()
	check.Eventually(c.t, check.Patience, "the ledger entry", func() bool { return n.current().Status().Entries > entry })

	got, _, err := n.current().AttachmentsFrom(entry, entry, math.MaxInt64)
	if err != nil || len(got) != 1 || got[0].Text.Text != want {
		c.t.Errorf("entry %d has the attachments %v (%v), want only %q", entry, got, err, want)
	}
}

// release takes a snapshot, and waits until nothing is staged.
func (c *realRegion) release(n *realNode) {
	c.t.Helper()
	r := n.current()
	check.Eventually(c.t, check.Patience, "the release", func() bool {
		r.snapshotDue.Store(true)
		r.maintenanceCh <- struct{}{}
		return !r.attachmentLog.HasStaged()
	})
}

// loseUnsynced cuts a stopped voter's stored attachments, as a power failure would, and leaves its state.
func loseUnsynced(t *testing.T, n *realNode) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.home, attachmentsName, "0*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the attachments are in %v (%v), want one file", files, err)
	}
	check.NoError(t, os.Truncate(files[0], 10))
}

func TestAttachmentsSurviveAPowerFailure(t *testing.T) {
	check.E2E(t)

	c := newReal(t, longLog)
	leader := c.leader()
	receipt := c.submitWith(leader, c.fed.Agent("agent-1", 0), "s", "a reason")

	for _, lose := range []bool{false, true} {
		check.NoError(t, leader.current().Close())
		if lose {
			loseUnsynced(t, leader)
		}

		check.NoError(t, c.prepare(leader).Start(t.Context()))
		c.wantAttachment(leader, receipt.Index, "a reason")
	}
}

func TestARecoveryKeepsStagedAttachments(t *testing.T) {
	check.E2E(t)

	c := newReal(t, longLog)
	survivor := c.leader()
	receipt := c.submitWith(survivor, c.fed.Agent("agent-1", 0), "s", "a reason")
	for _, n := range append([]*realNode{survivor}, c.nodes...) {
		check.NoError(t, n.current().Close())
	}
	loseUnsynced(t, survivor)

	copyState := func(from, to string) error { return os.CopyFS(to, os.DirFS(from)) }
	recovery, err := OpenRecovery(survivor.home, survivor.id, copyState, slog.New(slog.DiscardHandler))
	check.NoError(t, err)
	state, err := openReal(recovery.Dir)
	check.NoError(t, err)
	check.NoError(t, recovery.Replay(state))

	_, err = state.Apply([]fsm.Command{{Index: recovery.Index, Term: recovery.Term, Data: fsm.EncodeSeal()}})
	check.NoError(t, errors.Join(err, state.Sync(), state.Close()))
	check.NoError(t, errors.Join(recovery.Install(recovery.Index), recovery.Close()))

	check.NoError(t, c.prepare(survivor).Start(t.Context()))
	c.wantAttachment(survivor, receipt.Index, "a reason")
}

func TestALaggingVoterGetsReleasedAttachments(t *testing.T) {
	check.E2E(t)

	for name, othersRestart := range map[string]bool{"from the log": false, "from a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			c := newReal(t, longLog)
			leader := c.leader()
			away, _ := c.takeDown(leader)
			receipt := c.submitWith(leader, c.fed.Agent("agent-1", 0), "s", "a reason")

			for _, n := range c.nodes {
				if n == away {
					continue
				}

				c.release(n)
				if othersRestart {
					check.NoError(t, n.current().Close())
					check.NoError(t, c.prepare(n).Start(t.Context()))
				}
			}

			check.NoError(t, c.prepare(away).Start(t.Context()))
			c.wantAttachment(away, receipt.Index, "a reason")

			check.NoError(t, away.current().Close())
			if gotSnapshot := away.opened > 2; gotSnapshot != othersRestart {
				t.Errorf("the voter got a snapshot: %t, want %t", gotSnapshot, othersRestart)
			}
		})
	}
}

// onMessage is a log handler that calls a function for each message.
type onMessage struct {
	slog.Handler
	call func(message string)
}

func (onMessage) Enabled(context.Context, slog.Level) bool { return true }

func (h onMessage) Handle(_ context.Context, record slog.Record) error {
	h.call(record.Message)
	return nil
}

// A client signs a rejected step again, so the same content is also staged for a proof that no erasure can name.
func TestNoFileHasTheContentWhenAnErasureIsReported(t *testing.T) {
	check.E2E(t)

	const secret = "the customer is called Ada Lovelace"
	reports := make(chan []string, 16)
	c := newReal(t, longLog, func(n *realNode, cfg *Config) {
		cfg.Logger = slog.New(onMessage{slog.DiscardHandler, func(message string) {
			if strings.HasPrefix(message, "erasure is complete") {
				reports <- filesWith(t, n.home, secret)
			}
		}})
	})

	leader := c.leader()
	agent := c.fed.Agent("agent-1", 0)
	c.submitWith(leader, agent, "s", secret)
	c.reject(leader, impostorOf(agent), "other", secret)

	operator := c.fed.Operator("a", time.Now().UnixMilli())
	c.commit(leader, operator.Sign(action.AttachmentErase, map[string]any{"region": "a", "session": "s"}, ""))
	later := c.submitWith(leader, agent, "later", "a later reason")

	check.Eventually(t, check.Patience, "three reports", func() bool { return len(reports) >= len(c.nodes) })
	for _, n := range c.nodes {
		if files := <-reports; len(files) > 0 {
			t.Errorf("a voter reported the erasure while %v had the content", files)
		}
		c.wantAttachment(n, later.Index, "a later reason")
	}
}

// unsyncableState has an erasure that it cannot make durable.
type unsyncableState struct{ StateMachine }

func (unsyncableState) Sync() error { return errCrash }

func (unsyncableState) Erasures(int64) ([]entry.Erasure, error) {
	return []entry.Erasure{{Index: 7, Session: "s"}}, nil
}

// If a crash lost the erasure but not the record that it is done, the restored attachments would stay.
func TestOnlyADurableErasureIsCarriedOut(t *testing.T) {
	r := &Region{replica: &replica{state: unsyncableState{}}}
	if _, err := r.readDurableErasures(); !errors.Is(err, errCrash) {
		t.Errorf("reading the erasures returned %v, want the error of the sync", err)
	}
}

// impostorOf returns a sender with an agent's name and a key that is not registered.
func impostorOf(agent *fsmtest.Sender) *fsmtest.Sender {
	impostor := *agent
	impostor.Key = fsmtest.Key("impostor")
	return &impostor
}

// reject commits a proof with an attachment, which must not get a ledger entry.
func (c *realRegion) reject(n *realNode, sender *fsmtest.Sender, session, reason string) {
	c.t.Helper()
	proof, text := c.signWith(sender, session, reason)
	if receipt := c.receiptOf(n, proof, text); receipt.HasEntry {
		c.t.Fatalf("the proof of %s got an entry: %s", sender.AgentID, receipt.Message())
	}
}

func TestRejectedAttachmentsCannotFillADisk(t *testing.T) {
	check.E2E(t)

	const snapshotBytes = 1 << 20
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration, func(d *federation.Document) {
		// The first two proofs use up the quota that self-registered agents share.
		d.Constitution.Limits.ProofsPerMinute = 2
		d.Constitution.Limits.ProofsPerDay = 2
	})
	c := newRealIn(t, fed, longLog, func(_ *realNode, cfg *Config) { cfg.SnapshotBytes = snapshotBytes })
	leader := c.leader()

	agent := c.fed.Agent("agent-1", 0)
	revoked := c.fed.Agent("agent-2", 0)
	c.submit(leader, agent, "first")
	c.submit(leader, revoked, "second")
	operator := c.fed.Operator("a", time.Now().UnixMilli())
	c.commit(leader, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": revoked.AgentID}, ""))

	junk := strings.Repeat("x", attachment.TextBytesMax)
	for _, sender := range []*fsmtest.Sender{impostorOf(agent), revoked, agent} {
		for i := range 4 * snapshotBytes / len(junk) {
			c.reject(leader, sender, fmt.Sprint("junk-", i), junk)
		}
	}

	// This must not wait for releaseInterval, so the snapshots have to be there when the last proof is applied.
	if leader.current().Status().SnapshotIndex == 0 {
		t.Error("the attachments did not count toward a snapshot")
	}

	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "the staged attachments to shrink", func() bool {
			staged, err := dirSize(filepath.Join(n.home, attachmentsName, "staged"))
			caughtUp := n.current().Status().AppliedIndex == leader.current().Status().AppliedIndex
			return err == nil && caughtUp && staged < 3*snapshotBytes
		})

		c.release(n)
		if files := filesWith(t, n.home, junk[:1000]); len(files) > 0 {
			t.Errorf("rejected attachments are in %v after a snapshot", files)
		}
	}
}

func TestARepeatStartsNoErasure(t *testing.T) {
	for _, actionName := range []string{action.AttachmentErase, action.MemoryForget} {
		for _, repeated := range []bool{false, true} {
			receipt := fsm.Receipt{Action: actionName, HasEntry: true, Index: 7, Repeated: repeated}
			receipt.Record = "a memory"

			r := &Region{maintenanceCh: make(chan struct{}, 1)}
			r.scheduleErasures([]fsm.Receipt{receipt})

			if started := r.erasure.fromEntry.Load() != 0; started == repeated {
				t.Errorf("%s, repeated: %t, started an erasure: %t", actionName, repeated, started)
			}
		}
	}
}
