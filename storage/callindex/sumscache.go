package callindex

// cachedSumsMax is the maximum number of sessions in a [sumsCache].
const cachedSumsMax = 16 << 10

// sumsCache remembers the latest sums of active sessions between transactions, because reading them costs as much as
// writing them.
//
// It is valid only while the index has the cursors with which it was saved. So a rollback, a rebuild, pruning and the
// transactions of other processes all discard it, without having to know about it.
type sumsCache struct {
	cursors string
	byScope map[int64][]byte // runs of one entry, because a [wire.Progress] would keep its whole entry in memory
}

func (w *Writer) sumsCursors() string { return w.Cursor(cursorLedger) + " " + w.Cursor(cursorFirst) }

// loadCachedSums lets the transaction use the cache, if it is valid. Call it before the ledger's cursor moves.
func (w *Writer) loadCachedSums() {
	if w.index.sums.cursors == w.sumsCursors() {
		w.cachedSums = w.index.sums.byScope
	}
}

// saveCachedSums adds the sums of the transaction to the cache. Call it after the ledger's cursor has moved.
func (w *Writer) saveCachedSums() {
	// After an error, the cursors read as those of an empty index, for which these sums are not valid.
	cursors := w.sumsCursors()
	if w.err != nil {
		return
	}

	sums := w.cachedSums

	// One transaction has at most [entriesAtATime] sessions, which always fit.
	if sums == nil || len(sums)+len(w.progress) > cachedSumsMax {
		sums = map[int64][]byte{}
	}

	for _, session := range w.progress {
		sums[session.scope] = appendProgress(sums[session.scope][:0], &session.latest)
	}
	w.index.sums = sumsCache{cursors: cursors, byScope: sums}
}
