package attest_test

import (
	"strings"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// ledgerSource has the entries and checkpoints that a region serves.
type ledgerSource struct {
	entries     [][]byte
	checkpoints []*entry.UnsignedCheckpoint
	state       *fsm.Machine // nil if the entries are forged
	index       uint64       // Raft index of the last command applied to a fork
	forgedStore store.Reader // the ledger of forged entries, for roots
}

// sourceOf returns the ledger of a machine.
func sourceOf(w *world, m *fsm.Machine) *ledgerSource {
	s := w.sources[m]
	if s == nil {
		s = &ledgerSource{state: m}
		w.sources[m] = s
	}
	s.refresh(w)
	return s
}

// refresh reads what the machine has appended since the last call.
func (s *ledgerSource) refresh(w *world) {
	v, err := s.state.View()
	w.mustSucceed(err)
	if has := int64(len(s.entries)); has < s.state.Size() {
		added, err := v.Ledger().Entries(has, s.state.Size(), 1<<30)
		w.mustSucceed(err)
		s.entries = append(s.entries, added...)
	}

	for n := int64(len(s.checkpoints)); n < v.CheckpointCount(); n++ {
		unsigned, err := v.CheckpointAt(n)
		w.mustSucceed(err)
		s.checkpoints = append(s.checkpoints, unsigned)
	}

	w.mustSucceed(v.Close())
}

// servedLedger returns the ledger of a fork of the region; "" is the ledger of its voters.
func (z *testRegion) servedLedger(w *world, fork string) *ledgerSource {
	if fork != "" {
		f := z.forks[fork]
		if f.state != nil {
			f.refresh(w)
		}
		return f
	}

	var best *fsm.Machine
	for _, n := range z.nodes {
		if n.isUp() && (best == nil || n.state.Size() > best.Size() || n.state.Size() == best.Size() && n.checkpointCount() > 0) {
			best = n.state
		}
	}

	if best == nil {
		return nil
	}
	return sourceOf(w, best)
}

// syncMirror updates the node's mirror of a region, as package follow does, and reports the result to its machine.
func (n *node) syncMirror(origin string) {
	w := n.w
	w.t.Helper()
	if !n.isUp() || origin == n.region.name {
		return
	}

	mirror := n.mirrors[origin]
	if mirror == nil {
		n.followFork(w.regions[origin], "")
		mirror = n.mirrors[origin]
	}

	src := w.regions[origin].servedLedger(w, mirror.fork)
	if src == nil {
		return
	}

	before := mirror.state.Size()
	checkpoints, err := replayInto(mirror.state, src, w.now)
	executed := sourceOf(w, mirror.state).checkpoints
	for _, s := range executed[len(executed)-checkpoints:] {
		w.replayed[n.region.name+" "+string(s.Body())] = true
	}

	if checkpoints > 0 || mirror.state.Size() > before {
		n.step(attest.Executed{Origin: origin})
	}
	if err != nil {
		code := "diverged"
		if strings.Contains(err.Error(), "log time goes backward") {
			code = "time"
		}
		n.step(attest.Diverged{Origin: origin, Code: code, Detail: "re-execution differs"})
	}
}

// followFork gives the node an empty mirror that follows a fork of a region; "" is the region's own ledger.
func (n *node) followFork(z *testRegion, fork string) {
	n.w.t.Helper()
	m, err := fsm.Open(n.w.newStore(), fsm.Config{Region: z.name, Document: n.w.lookupDocument})
	n.w.mustSucceed(err)
	n.w.t.Cleanup(func() { _ = m.Close() })
	n.mirrors[z.name] = &testMirror{state: m, fork: fork}
}

// replayInto replays the entries and checkpoints of src that m lacks, and returns the number of new checkpoints. It
// stops at an entry that is too far ahead of the clock.
func replayInto(m *fsm.Machine, src *ledgerSource, now int64) (checkpoints int, err error) {
	v, err := m.View()
	if err != nil {
		return 0, err
	}

	next := int(v.CheckpointCount())
	if err := v.Close(); err != nil {
		return 0, err
	}

	for {
		to := int64(len(src.entries))
		if next < len(src.checkpoints) {
			to = src.checkpoints[next].Size
		}

		for m.Size() < to {
			e, err := entry.Parse(src.entries[m.Size()])
			if err != nil {
				return checkpoints, err
			}
			if e.TimeMillis > now+maxClockAheadMillis {
				return checkpoints, nil
			}
			if err := m.ApplyEntries(src.entries[m.Size() : m.Size()+1]); err != nil {
				return checkpoints, err
			}
		}

		if next >= len(src.checkpoints) {
			return checkpoints, nil
		}
		if err := m.ApplyCheckpoint(src.checkpoints[next]); err != nil {
			return checkpoints, err
		}

		next++
		checkpoints++
	}
}
