package fsm

import (
	"math"
	"sort"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
)

// noncesMax is the most entries that the replay window covers, however long it is. It bounds the memory for nonces.
const noncesMax = 1 << 20

// nonceWindow maps the fingerprint of each nonce in the replay window to the newest entry that used it. There are two
// generations. Once the young one covers the whole window, the old one is dropped and a new one begins.
type nonceWindow struct {
	young, old nonceGeneration
}

type nonceGeneration struct {
	entryByNonce map[uint64]int64
	firstIndex   int64 // index of its first entry
	startMillis  int64 // log time of the entry before that; all later nonces are in this generation or the next
}

func newNonceGeneration(firstIndex, startMillis int64) nonceGeneration {
	return nonceGeneration{entryByNonce: map[uint64]int64{}, firstIndex: firstIndex, startMillis: startMillis}
}

func newNonceWindow(firstIndex, startMillis int64) nonceWindow {
	return nonceWindow{newNonceGeneration(firstIndex, startMillis), newNonceGeneration(firstIndex, startMillis)}
}

// loadNonces fills the replay window from the rows of the newest entries. It is called at start and when a constitution
// comes in force, whose window may be longer.
func (m *Machine) loadNonces() error {
	er := m.entryReader()

	// Find the first entry within the window. Log time never goes back, so a binary search will do.
	var readErr error
	first := max(er.first, er.size-noncesMax)
	first += int64(sort.Search(int(er.size-first), func(i int) bool {
		r, err := readRow(er, first+int64(i))
		if err != nil {
			readErr = err
		}
		return r.timeMillis > m.head.TimeMillis-m.constitution.Thresholds.NonceWindowMillis
	}))

	startMillis := int64(math.MinInt64)
	if first > er.first {
		previous, err := readRow(er, first-1)
		if err != nil {
			return err
		}
		startMillis = previous.timeMillis
	}

	if readErr != nil {
		return readErr
	}

	m.nonces = newNonceWindow(first, startMillis)
	add := func(index int64, r *row) {
		if r.isProof && index >= first {
			m.nonces.young.entryByNonce[r.nonce] = index
		}
	}

	indexed := m.proofIndex.size.Load()
	err := scanRows(m.st, first, indexed, add)
	for i := range m.recentRows { // the store may not have these yet
		add(indexed+int64(i), &m.recentRows[i])
	}
	return err
}

// add adds the nonce of an entry with the log time timeMillis. The entry before it has the log time previousMillis.
func (n *nonceWindow) add(nonce uint64, index, timeMillis, previousMillis, windowMillis int64) {
	coversWindow := n.young.startMillis <= timeMillis-windowMillis || index-n.young.firstIndex >= noncesMax
	if coversWindow && len(n.young.entryByNonce) > 0 {
		n.old = n.young
		n.young = newNonceGeneration(index, previousMillis)
	}
	n.young.entryByNonce[nonce] = index
}

// find returns the newest entry with a nonce.
func (n *nonceWindow) find(nonce uint64) (index int64, found bool) {
	index, found = n.young.entryByNonce[nonce]
	if !found {
		index, found = n.old.entryByNonce[nonce]
	}
	return index, found
}

// isCertainlyNew returns true only if the proof is certainly not in the ledger since the horizon. It reads no record.
//
// If the proof were in the ledger, its nonce would be in memory: the proof's timestamp was close enough to the leader's
// clock then, and is now, so at most two timestamp windows have passed. unseen returns false if the nonces in memory do
// not go back that far, which happens after very many entries or after the window was shortened.
func (m *Machine) isCertainlyNew(env *pci.Envelope, now module.Time) bool {
	earliest := now.Clock - m.constitution.Thresholds.TimestampWindowMillis - m.head.TimestampWindowMillis
	if earliest <= m.nonces.old.startMillis {
		return false
	}
	_, known := m.nonces.find(hashedFingerprint(env.Nonce[:]))
	return !known && env.CheckTime(now.Clock, m.thresholds) == nil
}

// checkReplay is the gate REPLAY.
func (m *Machine) checkReplay(eval *evaluation) error {
	if eval.isCertainlyNew {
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
	if eval.now.Log-r.timeMillis < window {
		return pci.Rejectf(pci.RejectNonceReplay,
			"another proof used this nonce within the last %d s of log time; sign again with a new nonce",
			window/1000)
	}
	return nil
}
