package retention

import "math"

// unknownSize stands for the size of a store that cannot be read, and for an entry that no other store has.
const unknownSize = math.MaxInt64

// storedRange describes the entries of one store. Every field comes from this node's own journal and stores.
type storedRange struct {
	first, size int64
	// arrivals say since when the node has had the entries, oldest first.
	arrivals []arrival
	// copiedFrom is the entry from which another store of this node has all the certified ones, or unknownSize.
	copiedFrom int64
}

// deletable returns the index before which the entries of a store may be deleted. It decides every deletion of
// certified data, except those that an operator orders: pruning, the attachments of pruned entries, and whole stores.
//
// An entry may go if the node has had it for the retention period by its own clock, or still has it in another store.
// Nothing that a peer says is an input. The callers may keep more, for example what the archive lacks, but never less.
func (j *journal) deletable(store storedRange) (before int64) {
	for _, arrived := range store.arrivals {
		if j.hasExpired(arrived) {
			before = max(before, arrived.Size)
		}
	}

	if max(before, store.first) >= store.copiedFrom {
		return store.size
	}
	return min(before, store.size)
}

// hasExpired reports whether the retention period has passed since the end of the day of an arrival.
func (j *journal) hasExpired(arrived arrival) bool {
	return j.PeriodDays > 0 && j.Today-arrived.Day > int64(j.PeriodDays)
}
