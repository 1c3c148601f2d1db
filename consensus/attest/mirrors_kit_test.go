package attest_test

import (
	"strings"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// ledgerSource has the entries and seals that a region serves.
type ledgerSource struct {
	entries [][]byte
	seals   []*entry.Seal
	m       *fsm.Machine // nil if the entries are forged
	index   uint64       // of the last command of a fork that grows
	forged  store.Reader // the ledger of forged entries, for roots
}

// sourceOf returns the ledger of a machine.
func sourceOf(w *world, m *fsm.Machine) *ledgerSource {
	s := w.sources[m]
	if s == nil {
		s = &ledgerSource{m: m}
		w.sources[m] = s
	}
	s.read(w)
	return s
}

// read reads what the machine has appended since the last call.
func (s *ledgerSource) read(w *world) {
	v, err := s.m.View()
	w.check(err)
	if has := int64(len(s.entries)); has < s.m.Size() {
		added, err := v.Ledger().Entries(has, s.m.Size(), 1<<30)
		w.check(err)
		s.entries = append(s.entries, added...)
	}

	for n := int64(len(s.seals)); n < v.Seals(); n++ {
		seal, err := v.SealAt(n)
		w.check(err)
		s.seals = append(s.seals, seal)
	}

	w.check(v.Close())
}

// serves returns the ledger of a fork of the region; "" is the ledger of its voters.
func (z *zone) serves(w *world, fork string) *ledgerSource {
	if fork != "" {
		f := z.forks[fork]
		if f.m != nil {
			f.read(w)
		}
		return f
	}

	var best *fsm.Machine
	for _, n := range z.nodes {
		if n.up() && (best == nil || n.m.Size() > best.Size() || n.m.Size() == best.Size() && n.seals() > 0) {
			best = n.m
		}
	}

	if best == nil {
		return nil
	}
	return sourceOf(w, best)
}

// follow updates the node's mirror of a region, as package follow does.
func (n *node) follow(origin string) {
	w := n.w
	w.t.Helper()
	if !n.up() || origin == n.zone.name {
		return
	}

	c := n.mirrors[origin]
	if c == nil {
		n.shown(w.regions[origin], "")
		c = n.mirrors[origin]
	}

	src := w.regions[origin].serves(w, c.source)
	if src == nil {
		return
	}

	before := c.m.Size()
	seals, err := take(c.m, src, w.now)
	executed := sourceOf(w, c.m).seals
	for _, s := range executed[len(executed)-seals:] {
		w.worked[n.zone.name+" "+string(s.Body())] = true
	}

	if seals > 0 || c.m.Size() > before {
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

// shown gives the node an empty mirror that follows a fork of a region; "" is the region's own ledger.
func (n *node) shown(z *zone, fork string) {
	n.w.t.Helper()
	m, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: z.name, Document: n.w.document})
	n.w.check(err)
	n.w.t.Cleanup(func() { _ = m.Close() })
	n.mirrors[z.name] = &replica{m: m, source: fork}
}

// take re-executes the entries of a source that the machine lacks. It stops at an entry that is too far ahead of the
// clock.
func take(m *fsm.Machine, src *ledgerSource, now int64) (seals int, err error) {
	v, err := m.View()
	if err != nil {
		return 0, err
	}

	next := int(v.Seals())
	if err := v.Close(); err != nil {
		return 0, err
	}

	for {
		to := int64(len(src.entries))
		if next < len(src.seals) {
			to = src.seals[next].Size
		}

		for m.Size() < to {
			e, err := entry.Parse(src.entries[m.Size()])
			if err != nil {
				return seals, err
			}
			if e.TimeMillis > now+aheadMillis {
				return seals, nil
			}
			if err := m.ApplyEntries(src.entries[m.Size() : m.Size()+1]); err != nil {
				return seals, err
			}
		}

		if next == len(src.seals) {
			return seals, nil
		}
		if err := m.ApplySeal(src.seals[next]); err != nil {
			return seals, err
		}

		next++
		seals++
	}
}
