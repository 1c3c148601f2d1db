package region

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
)

// loseUnsyncedAttachments cuts a stopped voter's stored attachments, as a power failure would, and leaves its state.
func loseUnsyncedAttachments(t *testing.T, n *realNode) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(n.dataDir, attachmentsName, "0*"))
	if err != nil || len(files) != 1 {
		t.Fatalf("the attachments are in %v (%v), want one file", files, err)
	}

	// Stopping the voter has synced and sealed the file, so return to the store as it was created.
	dir := filepath.Dir(files[0])
	torn := check.Must(os.ReadFile(files[0]))[:10]
	check.NoError(t, os.Remove(files[0]), os.Remove(filepath.Join(dir, "manifest")))
	check.NoError(t, check.Must(attachmentstore.Open(dir)).Close())
	check.NoError(t, os.WriteFile(filepath.Join(dir, "00000001"), torn, 0o600))
}

func TestAttachments_SurvivePowerFailure(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t, withLongLog)
	leader := c.awaitLeader()
	receipt := c.mustOpenSessionWithReason(leader, c.fed.Agent("agent-1", 0), "s", "a reason")

	for _, lose := range []bool{false, true} {
		check.NoError(t, leader.current().Close())
		if lose {
			loseUnsyncedAttachments(t, leader)
		}

		check.NoError(t, c.newRegion(leader).Start(t.Context()))
		c.checkAttachment(leader, receipt.Index, "a reason")
	}
}

func TestAttachments_SurviveRecoveryWhileStaged(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t, withLongLog)
	survivor := c.awaitLeader()
	receipt := c.mustOpenSessionWithReason(survivor, c.fed.Agent("agent-1", 0), "s", "a reason")
	for _, n := range append([]*realNode{survivor}, c.nodes...) {
		check.NoError(t, n.current().Close())
	}
	loseUnsyncedAttachments(t, survivor)

	copyState := func(from, to string) error { return os.CopyFS(to, os.DirFS(from)) }
	recovery, err := OpenRecovery(survivor.dataDir, survivor.id, copyState, slog.New(slog.DiscardHandler))
	check.NoError(t, err)
	state, err := openRealState(recovery.Dir)
	check.NoError(t, err)
	check.NoError(t, recovery.Replay(state))

	_, err = state.Apply([]fsm.Command{{Index: recovery.Index, Term: recovery.Term, Data: fsm.EncodeSeal()}})
	check.NoError(t, errors.Join(err, state.Sync(), state.Close()))
	check.NoError(t, errors.Join(recovery.Install(recovery.Index), recovery.Close()))

	check.NoError(t, c.newRegion(survivor).Start(t.Context()))
	c.checkAttachment(survivor, receipt.Index, "a reason")
}

func TestAttachments_ReachLaggingVoterAfterRelease(t *testing.T) {
	check.E2E(t)

	for name, othersRestart := range map[string]bool{"from the log": false, "from a snapshot": true} {
		t.Run(name, func(t *testing.T) {
			c := newRealCluster(t, withLongLog)
			leader := c.awaitLeader()
			away, _ := c.stopFollower(leader)
			receipt := c.mustOpenSessionWithReason(leader, c.fed.Agent("agent-1", 0), "s", "a reason")

			for _, n := range c.nodes {
				if n == away {
					continue
				}

				c.releaseStaged(n)
				if othersRestart {
					check.NoError(t, n.current().Close())
					check.NoError(t, c.newRegion(n).Start(t.Context()))
				}
			}

			check.NoError(t, c.newRegion(away).Start(t.Context()))
			c.checkAttachment(away, receipt.Index, "a reason")

			check.NoError(t, away.current().Close())
			if gotSnapshot := away.stateOpens > 2; gotSnapshot != othersRestart {
				t.Errorf("the voter got a snapshot: %t, want %t", gotSnapshot, othersRestart)
			}
		})
	}
}

func TestAttachments_OfRejectedProofsCannotFillDisk(t *testing.T) {
	check.E2E(t)

	const snapshotBytes = 1 << 20
	fed := fsmtest.New(1, 3, fsmtest.OpenRegistration, func(d *federation.Document) {
		// The first two proofs use up the quota that self-registered agents share.
		d.Constitution.Limits.ProofsPerMinute = 2
		d.Constitution.Limits.ProofsPerDay = 2
	})
	c := newRealClusterIn(t, fed, withLongLog, func(_ *realNode, cfg *Config) { cfg.SnapshotBytes = snapshotBytes })
	leader := c.awaitLeader()

	agent := c.fed.Agent("agent-1", 0)
	revoked := c.fed.Agent("agent-2", 0)
	c.mustOpenSession(leader, agent, "first")
	c.mustOpenSession(leader, revoked, "second")
	operator := c.fed.Operator("a", time.Now().UnixMilli())
	c.mustAccept(leader, operator.Sign("agent.revoke", map[string]any{"region": "a", "agent_id": revoked.AgentID}, ""))

	junk := strings.Repeat("x", attachment.TextBytesMax)
	for _, sender := range []*fsmtest.Sender{impostorOf(agent), revoked, agent} {
		for i := range 4 * snapshotBytes / len(junk) {
			c.mustRejectSession(leader, sender, fmt.Sprint("junk-", i), junk)
		}
	}

	// This must not wait for releaseInterval, so the snapshots have to be there when the last proof is applied.
	if leader.current().Status().SnapshotIndex == 0 {
		t.Error("the attachments did not count toward a snapshot")
	}

	for _, n := range c.nodes {
		check.Eventually(t, check.Patience, "the staged attachments to shrink", func() bool {
			staged, err := dirSize(filepath.Join(n.dataDir, attachmentsName, "staged"))
			caughtUp := n.current().Status().AppliedIndex == leader.current().Status().AppliedIndex
			return err == nil && caughtUp && staged < 3*snapshotBytes
		})

		c.releaseStaged(n)
		if files := filesContaining(t, n.dataDir, junk[:1000]); len(files) > 0 {
			t.Errorf("rejected attachments are in %v after a snapshot", files)
		}
	}
}
