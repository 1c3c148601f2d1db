package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/consensus/read"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// A member normally follows a voter. If no voter has room for it, it follows another member. That one may lie: it can
// invent entries that a real agent signed but the region never committed. A member therefore compares its ledger with
// the region's at each linearizable read, at each certificate, and regularly while it follows a member. If they
// differ, it stops answering, discards its ledger and follows again.

const (
	// The first rebuild starts at once. Each further one waits twice as long.
	rebuildDelayMin = time.Minute
	rebuildDelayMax = time.Hour
	regionRetry     = time.Second // between attempts to reach the region
)

// member is a member's state and its follower, which adds entries and seals. Gossip adds certificates.
type member struct {
	MemberState
	node     *Node
	machine  *sharedMachine
	follower *follow.Follower
	abandon  func(error) // ends following with an error, usually [follow.ErrForked]; does not block
	lastCopy bool        // the region has lost certified entries of this ledger, so it must not be discarded

	applying sync.Mutex // held while the state changes
	ended    bool       // under applying: the state is closed or about to be
	compared int64      // under applying: the size of the largest certificate that was compared with the ledger
}

func (m *member) OfferDocument(canonical []byte) error {
	m.applying.Lock()
	defer m.applying.Unlock()
	return m.MemberState.OfferDocument(canonical)
}

func (m *member) View() (*fsm.View, error) { return m.machine.View() }

// ApplySeal implements [follow.Replica]. The seal's certificate may have arrived earlier.
func (m *member) ApplySeal(s *fsm.Seal) error {
	m.applying.Lock()
	defer m.applying.Unlock()
	if err := m.MemberState.ApplySeal(s); err != nil {
		return err
	}
	return m.recordCertificateLocked()
}

func (m *member) ApplyParsed(parsed []*fsm.Entry, entries [][]byte) error {
	m.applying.Lock()
	defer m.applying.Unlock()
	err := m.MemberState.ApplyParsed(parsed, entries)
	if err == nil {
		m.machine.reportDocument()
		for _, e := range parsed {
			m.node.queuePattern(e)
		}
		err = m.compareLocked(m.newest())
	}
	return err
}

// recordCertificate records the newest certificate if the state has its seal.
func (m *member) recordCertificate() error {
	m.applying.Lock()
	defer m.applying.Unlock()
	return m.recordCertificateLocked()
}

// close closes the state. Certificates that gossip brings afterwards are ignored.
func (m *member) close() error {
	m.applying.Lock()
	m.ended = true
	m.applying.Unlock()
	return m.machine.Close()
}

// newest returns the newest known certificate of the region. Its size is 0 if there is none.
func (m *member) newest() attest.NewCertificate {
	return m.node.certificates.Newest(m.node.home.Identity.Region)
}

func (m *member) recordCertificateLocked() error {
	newest := m.newest()
	if newest.Size == 0 || m.ended {
		return nil
	}
	return errors.Join(m.compareLocked(newest), m.Certify(newest.Note))
}

// compareLocked compares a certificate with the ledger if the ledger is long enough.
func (m *member) compareLocked(l attest.NewCertificate) error {
	if l.Size <= m.compared || l.Size > m.Size() || m.ended || m.lastCopy {
		return nil
	}
	c, err := fsm.UnverifiedCheckpoint(l.Note)
	if err != nil {
		return err
	}
	here, err := fsm.Query(m.MemberState, func(v *fsm.View) (read.Prefix, error) { return read.PrefixOf(v, c.Size) })
	if err != nil {
		return err
	}
	if here.Root != c.Root {
		m.abandon(fmt.Errorf("%w: a certificate says that its first %d entries have root %x, but here they have root %x", follow.ErrForked, c.Size, c.Root, here.Root))
		return nil
	}
	m.compared = l.Size
	return nil
}

func (n *Node) startMember() error {
	ctx, cancel := context.WithCancel(n.ctx)
	following, m, err := n.openMember(ctx, nil, false)
	if err != nil {
		cancel()
		return err
	}
	done := make(chan struct{})
	n.workers.Go(func() {
		defer close(done)
		if err := n.runMember(ctx, following, m); err != nil && ctx.Err() == nil {
			n.fail(err)
		}
	})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stopMember = func() error {
		cancel()
		<-done
		return n.closeMember()
	}
	return nil
}

// openMember opens the state and creates its follower. The follower must run with the returned context.
func (n *Node) openMember(ctx context.Context, suspects []peer.ID, kept bool) (context.Context, *member, error) {
	state, err := n.state.openMember(n.home.Path(FolderFollow))
	if err != nil {
		return nil, nil, err
	}
	machine := n.state.setCurrent(&sharedMachine{machine: state}, state.Size())
	following, abandon := context.WithCancelCause(ctx)
	m := &member{MemberState: state, machine: machine, node: n, abandon: abandon, lastCopy: kept}
	m.follower, err = follow.New(follow.Config{Host: n.host, Region: n.home.Identity.Region, Replica: m, Peers: n.peers.Region, Voters: n.voterPeers, Suspects: suspects,
		OnAdvance: n.onAdvance, OnExecuted: func(*fsm.Seal) {}, OpenEntries: n.cfg.Memo.OpenEntries, Metrics: n.registry, Logger: n.log})
	if err != nil {
		abandon(nil)
		return nil, nil, errors.Join(err, machine.Close())
	}
	n.member.Store(m)
	return following, m, nil
}

func (n *Node) closeMember() error {
	m := n.member.Swap(nil)
	if m == nil {
		return nil
	}
	m.abandon(nil) // releases the context
	return m.close()
}

func (n *Node) stopFollowing() error {
	n.mu.Lock()
	stop := n.stopMember
	n.stopMember = nil
	n.mu.Unlock()
	if stop == nil {
		return nil
	}
	return stop()
}

// runMember follows until ctx ends. If the ledger differs from the region's, it starts again with an empty one.
func (n *Node) runMember(ctx, following context.Context, m *member) error {
	var notBefore time.Time
	var pause time.Duration
	for {
		err := m.follower.Run(following)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // this node is stopping
		}
		if following.Err() != nil {
			err = context.Cause(following)
		}
		if !errors.Is(err, follow.ErrForked) {
			return err
		}
		suspects := m.follower.Suspects()
		if m.lastCopy {
			_ = periodic.Sleep(ctx, time.Until(notBefore)) // the state stays open, so that others can copy what the region has lost
		} else {
			n.log.Error("this node's ledger differs from its region's: it answers no reads until it has copied the ledger again", "suspects", suspects, "error", err)
		}
		keep, err := n.discardMember(ctx)
		if err != nil {
			return err
		}
		if !keep {
			_ = periodic.Sleep(ctx, time.Until(notBefore))
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // as above
		}
		if pause = min(2*pause, rebuildDelayMax); time.Since(notBefore) > rebuildDelayMax {
			pause = rebuildDelayMin // the previous rebuild was long ago
		}
		notBefore = time.Now().Add(pause)
		if following, m, err = n.openMember(ctx, suspects, keep); err != nil {
			return err
		}
	}
}

// discardMember closes and removes the state, unless it may be the last copy of certified entries that the region has lost.
func (n *Node) discardMember(ctx context.Context) (keep bool, err error) {
	var here read.Prefix
	err = n.Read(func(v *fsm.View) error {
		size, err := v.CertifiedSize()
		if err == nil && size > 0 {
			here, err = read.PrefixOf(v, size)
		}
		return err
	})
	if err := errors.Join(err, n.closeMember()); err != nil {
		return false, err
	}
	n.onAdvance(0, true)
	for here.Size > 0 {
		is, err := n.reads.RegionPrefix(ctx, here.Size)
		if err == nil && is.Root == here.Root {
			break
		}
		if err == nil {
			n.log.Error("the region has lost certified entries that this node has: the node keeps its ledger, which may be the last copy. "+
				"Do not delete this node's home, and find out whether voters were started from old copies of their disks", "certified", here.Size, "region_has", is.Total)
			return true, nil
		}
		if err := periodic.Sleep(ctx, regionRetry); err != nil {
			return true, nil //nolint:nilerr // the node is being closed
		}
	}
	return false, n.cfg.Env.RemoveStore(n.home.Path(FolderFollow))
}

// compareWithRegion compares the ledger of a member that follows another member with the region's.
func (n *Node) compareWithRegion(ctx context.Context) error {
	m, near := n.member.Load(), n.nearestVoter()
	if m == nil || m.follower.Status().Votes || m.follower.Status().Size == 0 || !n.connected(near) {
		return nil
	}
	return n.Read(func(v *fsm.View) error { return n.reads.Confirm(ctx, v) })
}

func (n *Node) expect(size int64) {
	if m := n.member.Load(); m != nil {
		m.follower.Expect(size)
	}
}

func (n *Node) onLedgerDiffers(err error) {
	if m := n.member.Load(); m != nil && !m.lastCopy {
		m.abandon(fmt.Errorf("%w: %w", follow.ErrForked, err))
	}
}
