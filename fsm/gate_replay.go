package fsm

import (
	"math"
	"sort"

	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/pci"
)

// noncesMax caps the number of entries in the replay window, regardless of its duration. It bounds the memory for
// nonces.
const noncesMax = 1 << 20

// nonceWindow maps the fingerprint of each nonce in the replay window to the latest entry that used it. It expires
// nonces in bulk: once the young generation covers the whole window, the old one is dropped and a new one begins.
type nonceWindow struct {
	young, old nonceGeneration
}

// nonceGeneration holds the nonces of a contiguous range of entries.
type nonceGeneration struct {
	entryByNonce map[uint64]int64
	firstIndex   int64 // index of its first entry
	startMillis  int64 // log time of the entry before it; later nonces are in this generation or the next
}

func newNonceGeneration(firstIndex, startMillis int64) nonceGeneration {
	return nonceGeneration{entryByNonce: map[uint64]int64{}, firstIndex: firstIndex, startMillis: startMillis}
}

func newNonceWindow(firstIndex, startMillis int64) nonceWindow {
	return nonceWindow{newNonceGeneration(firstIndex, startMillis), newNonceGeneration(firstIndex, startMillis)}
}

// loadNonces rebuilds the in-memory window of recent nonces, which detects replayed proofs, from the rows (stored
// summaries) of the latest entries. It runs at startup, and when a new policy becomes active, because its window may be
// longer.
func (m *Machine) loadNonces() error {
	er := m.entryReader()

	// Find the first entry within the window. Log time never decreases, so binary search works.
	var readErr error
	first := max(er.firstReadable, er.size-noncesMax)
	first += int64(sort.Search(int(er.size-first), func(i int) bool {
		r, err := readRow(er, first+int64(i))
		if err != nil {
			readErr = err
		}
		return r.timeMillis > m.head.TimeMillis-m.constitution.Thresholds.NonceWindowMillis
	}))

	// All nonces after startMillis will be in memory. If the window reaches back to the oldest entry that execution may
	// read, that holds for all time.
	startMillis := int64(math.MinInt64)
	if first > er.firstReadable {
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

	// The rows that the proof index covers are read from the store. The later ones are in m.recentRows.
	indexed := m.proofIndex.size.Load()
	err := scanRows(m.st, first, indexed, add)
	for i := range m.recentRows { // the store may not have these yet
		add(indexed+int64(i), &m.recentRows[i])
	}
	return err
}

// add records that the entry at index, with log time timeMillis, used a nonce. previousMillis is the log time of the
// entry before it. Nonces expire in bulk: once the young generation covers the whole replay window by itself, it
// replaces the old one.
func (n *nonceWindow) add(nonce uint64, index, timeMillis, previousMillis, windowMillis int64) {
	coversWindow := n.young.startMillis <= timeMillis-windowMillis || index-n.young.firstIndex >= noncesMax
	if coversWindow && len(n.young.entryByNonce) > 0 {
		n.old = n.young
		n.young = newNonceGeneration(index, previousMillis)
	}
	n.young.entryByNonce[nonce] = index
}

// find returns the index of the latest entry that used a nonce. That entry may be older than the window.
func (n *nonceWindow) find(nonce uint64) (index int64, found bool) {
	index, found = n.young.entryByNonce[nonce]
	if !found {
		index, found = n.old.entryByNonce[nonce]
	}
	return index, found
}

// isCertainlyNew is the fast path of duplicate detection, and uses only the recent nonces in memory. It returns true
// only if the proof cannot be among the entries that execution may read. False means that the caller must look it up.
func (m *Machine) isCertainlyNew(env *pci.Envelope, now module.Time) bool {
	// A proof is accepted only while its timestamp is within the timestamp window of the leader's clock. If this one is
	// acceptable now and was accepted before, at most the current window plus the longest one ever active has passed.
	// Its nonce is then in memory, unless memory does not go back that far, as after very many entries or after the
	// nonce window was shortened.
	earliest := now.ClockMillis - m.constitution.Thresholds.TimestampWindowMillis - m.head.TimestampWindowMillis
	if earliest <= m.nonces.old.startMillis {
		return false
	}
	_, known := m.nonces.find(hashedFingerprint(env.Nonce[:]))
	return !known && env.CheckTime(now.ClockMillis, m.thresholds) == nil
}

// checkReplay denies a proof whose nonce another proof used within the policy's nonce window.
func (m *Machine) checkReplay(eval *evaluation) error {
	if eval.isCertainlyNew {
		return nil
	}

	// Replicas may differ in the nonces that they hold from before the horizon or from more than noncesMax entries ago,
	// for example after a restart. Ignore those, so that all get the same result.
	index, found := m.nonces.find(hashedFingerprint(eval.env.Nonce[:]))
	if !found || index < m.head.History.Horizon || m.log.Size()-index > noncesMax {
		return nil
	}

	r, err := readRow(m.txn, index)
	if err != nil {
		return err
	}

	window := m.constitution.Thresholds.NonceWindowMillis
	if eval.now.LogMillis-r.timeMillis < window {
		return pci.Rejectf(pci.RejectNonceReplay,
			"another proof used this nonce within the last %d s of log time; sign again with a new nonce",
			window/1000)
	}
	return nil
}
