package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// diskCheckWait is how long one request waits for a check, which may take hours.
	diskCheckWait = 5 * time.Second
	// checkScratchName is the directory, in the data directory, with the temporary store of a check.
	checkScratchName = "checking"
)

// diskChecks runs one check of the node's disk at a time, and remembers the latest.
type diskChecks struct {
	mu     sync.Mutex
	latest *diskCheck // nil before the first
}

type diskCheck struct {
	id    string
	done  chan struct{}
	fault string // set before done is closed
}

// begin returns the check with an ID, or another one that is still running. If there is neither, it returns a new one,
// which the caller must run.
func (c *diskChecks) begin(id string) (_ *diskCheck, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.latest != nil {
		select {
		case <-c.latest.done:
			if c.latest.id == id {
				return c.latest, false
			}
		default:
			return c.latest, false
		}
	}

	c.latest = &diskCheck{id: id, done: make(chan struct{})}
	return c.latest, true
}

// CheckDisk verifies the node's state and snapshots in the background, and waits a few seconds for the result. Call it
// again with the same ID until that is done. Damage does not stop the node.
func (n *Node) CheckDisk(ctx context.Context, id string) (wire.DiskCheck, error) {
	check, isNew := n.diskChecks.begin(id)
	if isNew {
		n.workers.Go(func() {
			defer close(check.done)
			if err := errors.Join(n.checkDisk(n.ctx), n.removeCheckScratch()); err != nil {
				check.fault = err.Error()
			}
		})
	}

	select {
	case <-check.done:
		// An earlier check may have missed damage that this caller suspects.
		if check.id != id {
			return wire.DiskCheck{}, nil
		}
		return wire.DiskCheck{Done: true, Fault: check.fault}, nil
	case <-time.After(diskCheckWait):
		return wire.DiskCheck{}, nil
	case <-ctx.Done():
		return wire.DiskCheck{}, ctx.Err()
	}
}

func (n *Node) checkDisk(ctx context.Context) error {
	// A leftover would make the copy fail, and that would count as damage.
	if err := n.removeCheckScratch(); err != nil {
		return err
	}

	// A read replica may stop at damage, because its region does not need it.
	if voter := n.voter.raft.Load(); voter != nil {
		dir := n.dataDir.Path(checkScratchName)
		err := n.state.verifyVoter(ctx, dir, voter.Status().AppliedIndex)
		if showsDamage(ctx, err) && !errors.Is(err, fsm.ErrNoState) {
			return fmt.Errorf("%s. %s", voter.RecordStateDamage(dir, err), n.failures.damageAdvice())
		}
		if err != nil {
			return fmt.Errorf("cannot verify the state: %w", err)
		}
		if err := voter.ClearStateDamage(); err != nil {
			return err
		}
	}

	err := fsm.WithView(n.state, func(v *fsm.View) error { return n.removeInvalidSnapshots(ctx, v) })
	if errors.Is(err, snapshot.ErrInvalid) {
		return fmt.Errorf("%w. The node has removed that snapshot, and writes others. Check its disk, and run the "+
			"check again", err)
	}
	return err
}

// verifyVoter copies a voter's state to dir, and verifies the copy. Reading damage in the state itself would stop the
// voter. The state has applied at least the Raft index wantApplied.
func (s *state) verifyVoter(ctx context.Context, dir string, wantApplied uint64) error {
	if err := s.copyVoter(dir); err != nil {
		return err
	}

	// Pebble takes a damaged manifest for one that a crash has torn, and opens an older state.
	applied, _, err := s.verifyCopy(ctx, dir, func(string, int64, int64) {})
	if err == nil && applied < wantApplied {
		return fmt.Errorf("the manifest in %s ends at Raft index %d instead of %d", dir, applied, wantApplied)
	}
	return err
}

// copyVoter copies a voter's state, mostly by hard links.
func (s *state) copyVoter(dir string) error {
	machine, release, err := s.Acquire()
	if err != nil {
		return err
	}
	defer release()

	voter, ok := machine.(*fsm.Stored)
	if !ok {
		return fsm.ErrNoState
	}
	return voter.Checkpoint(dir)
}

// removeInvalidSnapshots compares the node's snapshots with their certificates, and removes those that differ.
func (n *Node) removeInvalidSnapshots(ctx context.Context, v *fsm.View) error {
	snapshots := n.stores.ownSnapshots()
	compatible, err := snapshots.Compatible(v.Ledger())
	if err != nil {
		return err
	}

	return snapshots.RemoveInvalid(func(info snapshot.Info, file io.Reader) error {
		// Nothing uses any other, and the next snapshot replaces it.
		if !slices.ContainsFunc(compatible, func(c snapshot.Info) bool { return c.Size == info.Size }) {
			return nil
		}

		doc, err := v.DocumentAt(info.Size)
		if err := errors.Join(err, n.removeCheckScratch()); err != nil {
			return err
		}
		scratch, err := n.state.openScratch(n.dataDir.Path(checkScratchName))
		if err != nil {
			return err
		}

		readEntry := func(index int64) ([]byte, error) { return ledger.ReadEntry(v.Ledger().Reader, index) }
		err = snapshot.VerifyState(ctx, certificate.NewClient(doc), scratch, file, readEntry)
		return errors.Join(err, scratch.Close())
	})
}

// removeCheckScratch removes the temporary store of a check, which a crash can leave behind.
func (n *Node) removeCheckScratch() error { return os.RemoveAll(n.dataDir.Path(checkScratchName)) }
