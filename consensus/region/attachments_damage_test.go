package region

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/test/kit/check"
)

// damageAttachment flips a bit of a text in a voter's permanent store.
func damageAttachment(t *testing.T, n *realNode, text string) {
	t.Helper()
	for _, path := range check.Must(filepath.Glob(filepath.Join(AttachmentDir(n.dataDir), "0*"))) {
		content := check.Must(os.ReadFile(path))
		if at := bytes.Index(content, []byte(text)); at >= 0 {
			content[at] ^= 1
			check.NoError(t, os.WriteFile(path, content, 0o600))
			return
		}
	}
	t.Fatalf("no attachment file has the text %q", text)
}

// newClusterWithFreeDisks returns a cluster whose voters may transfer leadership to each other.
func newClusterWithFreeDisks(t *testing.T) *realCluster {
	t.Helper()
	return newRealCluster(t, withLongLog, func(_ *realNode, cfg *Config) {
		queryPeer := cfg.QueryPeer
		cfg.QueryPeer = func(ctx context.Context, id raft.ServerID) (Peer, error) {
			peer, err := queryPeer(ctx, id)
			peer.DiskLow = false
			return peer, err
		}
	})
}

func TestDamagedLeader_TransfersLeadershipForLaggingVoter(t *testing.T) {
	check.E2E(t)

	c := newClusterWithFreeDisks(t)
	leader := c.awaitLeader()
	away, _ := c.stopFollower(leader)
	receipt := c.mustOpenSessionWithReason(leader, c.fed.Agent("agent-1", 0), "s", "a reason")
	c.releaseStaged(leader)
	damageAttachment(t, leader, "a reason")

	check.NoError(t, c.newRegion(away).Start(t.Context()))
	c.checkAttachment(away, receipt.Index, "a reason")

	_, _, err := leader.current().AttachmentsFrom(receipt.Index, receipt.Index, math.MaxInt64)
	check.ErrorIs(t, err, attachmentstore.ErrDamaged)
	check.ErrorIs(t, leader.current().Status().AttachmentDamage, attachmentstore.ErrDamaged)
	check.NoError(t, leader.current().Failed())
}

func TestDamagedLeader_CatchesUpVoterThatHasWhatIsDamaged(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t) // no voter may take over
	leader := c.awaitLeader()
	agent := c.fed.Agent("agent-1", 0)
	old := c.mustOpenSessionWithReason(leader, agent, "old", "an old reason")
	for _, n := range c.nodes {
		c.checkAttachment(n, old.Index, "an old reason")
	}

	// The damage is found, so the next attachment begins a new file.
	away, behind := c.stopFollower(leader)
	damageAttachment(t, leader, "an old reason")
	_, _, err := leader.current().AttachmentsFrom(old.Index, old.Index, math.MaxInt64)
	check.ErrorIs(t, err, attachmentstore.ErrDamaged)

	recent := c.mustOpenSessionWithReason(leader, agent, "new", "a new reason")
	check.Eventually(t, check.Patience, "the log to be compacted", func() bool {
		c.mustOpenSession(leader, agent, time.Now().Format("s150405.000000000"))
		err := leader.current().CompactLog(t.Context())
		first, firstErr := leader.current().logs.FirstIndex()
		return errors.Join(err, firstErr) == nil && (first == 0 || first > behind+1)
	})

	check.NoError(t, c.newRegion(away).Start(t.Context()))
	c.checkAttachment(away, recent.Index, "a new reason")
	c.checkAttachment(away, old.Index, "an old reason")
	if !leader.current().IsLeader() {
		t.Error("the leader has changed, so the snapshot may have come from an intact voter")
	}
}

func TestSnapshotReceiver_RefusesSnapshotWithoutAttachments(t *testing.T) {
	check.E2E(t)

	c := newRealCluster(t, withLongLog)
	leader := c.awaitLeader()
	away, _ := c.stopFollower(leader)
	receipt := c.mustOpenSessionWithReason(leader, c.fed.Agent("agent-1", 0), "s", "a reason")
	c.releaseStaged(leader)

	// The leader knows of the damage, so its snapshot omits the file.
	damageAttachment(t, leader, "a reason")
	_, _, err := leader.current().AttachmentsFrom(receipt.Index, receipt.Index, math.MaxInt64)
	check.ErrorIs(t, err, attachmentstore.ErrDamaged)

	meta, stream, err := leader.current().snapshots.Open("any")
	check.NoError(t, err)
	content, err := io.ReadAll(stream)
	check.NoError(t, err, stream.Close())

	// Without the others, the voter gets no snapshot but this one.
	for _, n := range c.nodes {
		if n != away {
			check.NoError(t, n.current().Close())
		}
	}
	check.NoError(t, c.newRegion(away).Start(t.Context()))

	_, release, err := away.current().snapshots.receive(t.Context(), leader.id, &raft.InstallSnapshotRequest{
		Term: meta.Term, LastLogIndex: meta.Index, LastLogTerm: meta.Term, Size: meta.Size,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex,
	}, bytes.NewReader(content))
	if err == nil {
		release()
	}
	wantErrorText(t, err, "are damaged, and this voter needs them")
}

// The sender marks the attachments that it omits with an empty file, whose name has the range of their entries.
func TestSnapshotReceiver_RefusesOmittedAttachmentsThatItLacks(t *testing.T) {
	storeDir := t.TempDir()
	store := check.Must(attachmentstore.Open(storeDir))
	defer store.Close()
	const damagedEntry = 5
	record := &attachmentstore.Record{Entry: damagedEntry}
	record.Attachment.Text = "a reason"
	check.NoError(t, store.Add(attachmentstore.AppendRecord(nil, record)))
	check.NoError(t, store.LinkTo(t.TempDir())) // finalizes the file
	check.NoError(t, os.Remove(filepath.Join(storeDir, check.Must(attachmentstore.Files(storeDir))[0])))

	sender := newSnapshotRig(t, t.TempDir(), "a", "b", "c", "d", "e", "f")
	check.NoError(t, sender.open(), sender.persist())
	sender.snaps.copyState = func(dir string) (uint64, error) {
		return sender.state.s.Index, errors.Join(sender.state.Checkpoint(dir), store.LinkTo(dir))
	}
	stream := sender.readStream()

	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.start()
		defer c.stop()
		voter := c.awaitLeader(10 * time.Second)
		receiver := &snapshotRig{t: t, snaps: voter.current().snapshots}
		receive := func() error {
			return receiver.receiveAndInstall(sender.state.s.Index, stream, func(string) error { return nil })
		}

		for voter.fakeState().Size() <= damagedEntry {
			wantErrorText(t, receive(), "are damaged, and this voter needs them")
			check.NoError(t, voter.propose(time.Second, fmt.Sprint("entry ", voter.fakeState().Size())))
		}
		check.NoError(t, receive())
	})
}
