package fsm

import (
	"math"
	"sort"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
)

// noncesMax is the most entries that the replay window covers, however long it is. It bounds the memory for nonces.
const noncesMax = 1 << 20

// nonces maps the fingerprint of each nonce in the replay window to the newest entry that used it. There are two
// generations. Once the young one covers the whole window, the old one is dropped and a new one begins.
type nonces struct {
	young, old nonceGeneration
}

type nonceGeneration struct {
	newest     map[uint64]int64
	from       int64 // index of its first entry
	fromMillis int64 // log time of the entry before that; all later nonces are in this generation or the next
}

func newGeneration(from, fromMillis int64) nonceGeneration {
	return nonceGeneration{newest: map[uint64]int64{}, from: from, fromMillis: fromMillis}
}

func newNonces(from, fromMillis int64) nonces {
	return nonces{newGeneration(from, fromMillis), newGeneration(from, fromMillis)}
}

// loadNonces fills the replay window from the rows of the newest entries. It is called at start and when a constitution
// comes in force, whose window may be longer.
func (m *Machine) loadNonces() error {
	es := m.entries()

	// Find the first entry within the window. Log time never goes back, so a binary search will do.
	var failed error
	first := max(es.first, es.size-noncesMax)
	first += int64(sort.Search(int(es.size-first), func(i int) bool {
		r, err := readRow(es, first+int64(i))
		if err != nil {
			failed = err
		}
		return r.timeMillis > m.head.TimeMillis-m.constitution.Thresholds.NonceWindowMillis
	}))

	since := int64(math.MinInt64)
	if first > es.first {
		before, err := readRow(es, first-1)
		if err != nil {
			return err
		}
		since = before.timeMillis
	}

	if failed != nil {
		return failed
	}

	m.nonces = newNonces(first, since)
	add := func(index int64, r *row) {
		if r.proof && index >= first {
			m.nonces.young.newest[r.nonce] = index
		}
	}

	indexed := m.proofIndex.size.Load()
	err := scanRows(m.st, first, indexed, add)
	for i := range m.recent { // the store may not have these yet
		add(indexed+int64(i), &m.recent[i])
	}
	return err
}

// add adds the nonce of an entry with the log time timeMillis. The entry before it has the log time beforeMillis.
func (n *nonces) add(name uint64, index, timeMillis, beforeMillis, windowMillis int64) {
	coversWindow := n.young.fromMillis <= timeMillis-windowMillis || index-n.young.from >= noncesMax
	if coversWindow && len(n.young.newest) > 0 {
		n.old = n.young
		n.young = newGeneration(index, beforeMillis)
	}
	n.young.newest[name] = index
}

// find returns the newest entry with a nonce.
func (n *nonces) find(name uint64) (index int64, found bool) {
	index, found = n.young.newest[name]
	if !found {
		index, found = n.old.newest[name]
	}
	return index, found
}

// unseen returns true only if the proof is certainly not in the ledger since the horizon. It reads no record.
//
// If the proof were in the ledger, its nonce would be in memory: the proof's timestamp was close enough to the leader's
// clock then, and is now, so at most two timestamp windows have passed. unseen returns false if the nonces in memory do
// not go back that far, which happens after very many entries or after the window was shortened.
func (m *Machine) unseen(env *pci.Envelope, at module.Time) bool {
	earliest := at.Clock - m.constitution.Thresholds.TimestampWindowMillis - m.head.TimestampWindowMillis
	if earliest <= m.nonces.old.fromMillis {
		return false
	}
	_, known := m.nonces.find(hashedFingerprint(env.Nonce[:]))
	return !known && env.CheckTime(at.Clock, m.limits) == nil
}

// checkReplay is the gate REPLAY.
func (m *Machine) checkReplay(eval *evaluation) error {
	if eval.unseen {
		return nil
	}

	index, found := m.nonces.find(hashedFingerprint(eval.env.Nonce[:]))
	if !found || index < m.head.History.Horizon || m.log.Size()-index > noncesMax {
		return nil
	}

	r, err := readRow(m.txn, index)
	if err != nil {
		return err
	}

	window := m.constitution.Thresholds.NonceWindowMillis
	if eval.at.Log-r.timeMillis < window {
		return pci.Rejectf(pci.RejectNonceReplay,
			"another proof used this nonce within the last %d s of log time; sign again with a new nonce",
			window/1000)
	}
	return nil
}
