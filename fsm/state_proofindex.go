package fsm

import (
	"bytes"
	"hash/maphash" //nolint:depguard // it decides only how fast a search is
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// proofIndex finds the entry of a proof by the proof's digest or envelope ID. An index on disk would cost a random
// write for each proof, so this one is in memory only, and is rebuilt from the rows at start. It takes 6 bytes for each
// entry.
//
// The ledger is divided into groups of [groupEntries] entries. A lookup narrows the search in four steps:
//
//  1. Each group has a Bloom filter, which rules out almost all groups.
//  2. Each entry has a one-byte tag, which rules out almost all entries of a remaining group.
//  3. The entry's [row] on disk has an 8-byte fingerprint.
//  4. The entry itself has the whole digest or ID.
//
// Only full groups are indexed. A lookup scans the rows after the last one. One goroutine adds entries while others
// search.
type proofIndex struct {
	seed   maphash.Seed // secret, so that senders cannot choose digests that match many filters
	blocks atomic.Pointer[[]*filterBlock]
	size   atomic.Int64             // indexed entries, a multiple of groupEntries
	tail   atomic.Pointer[tailRows] // as of the last commit

	filter [filterBits / 64]uint64 // of the group that is being added
}

// tailRows holds the rows after the last full group, which are not in a Bloom filter yet. They never change.
type tailRows struct {
	first int64 // index of the entry of rows[0]
	rows  []row
}

// filterBlock has the Bloom filters of up to 512 groups. They are stored transposed (bit-sliced): slice i has bit i of
// every filter. A key selects 8 slices, and their AND has a 1 for each group that may have the key. So a lookup reads 8
// cache lines for 512 groups.
type filterBlock struct {
	sliceWords int64           // length of a slice; each word covers 64 groups
	slices     []atomic.Uint64 // filterBits slices, one after the other
	tags       []byte          // for each group: the tags of its digests, then those of its envelope IDs
}

const (
	groupEntries = 1 << 8
	// A filter has 16 bits for each key, and a key sets 8 bits. One filter in 1,700 then matches by chance. In a ledger
	// of ten million entries, that is about 20 groups for each lookup.
	filterBits   = 16 * int64(keyKinds) * groupEntries
	filterHashes = 8
	// sliceWords makes a slice as long as a cache line. The first block has slices of one word, so that a small ledger
	// takes little memory.
	sliceWords = 8
)

type keyKind int64

const (
	byDigest keyKind = iota
	byEnvelopeID
	keyKinds
)

// proofKey is a search key: the fingerprint of a proof's digest or envelope ID. Two proofs can have the same key.
type proofKey struct {
	kind        keyKind
	fingerprint uint64
}

// matches reports whether r, the stored summary of an entry, has the key's fingerprint (8 bytes of a hash). The entry
// must still be compared in full.
func (k proofKey) matches(r *row) bool {
	if k.kind == byDigest {
		return r.isProof && k.fingerprint == r.digest
	}
	return r.isProof && k.fingerprint == r.envelopeID
}

func newProofIndex() *proofIndex {
	x := &proofIndex{seed: maphash.MakeSeed()}
	x.blocks.Store(new([]*filterBlock))
	return x
}

// roundDownToGroup rounds a ledger size down to a multiple of [groupEntries].
func roundDownToGroup(size int64) int64 { return size - size%groupEntries }

// locateGroup locates the Bloom filter of a group, a run of [groupEntries] consecutive ledger entries. It returns the
// number of the [filterBlock] that holds the filter, that block's width in words of 64 groups each, and the group's
// number within the block.
func locateGroup(group int64) (block int, words, inBlock int64) {
	// The first block holds only 64 groups, so that a small ledger takes little memory.
	if group < 64 {
		return 0, 1, group
	}
	group -= 64
	return int(1 + group/(64*sliceWords)), sliceWords, group % (64 * sliceWords)
}

// hash returns the Bloom filter bits of a key, by double hashing, and its tag: one byte that narrows a filter's match
// down to single entries.
func (x *proofIndex) hash(key proofKey) (positions [filterHashes]int64, tag byte) {
	h := maphash.Comparable(x.seed, key)
	position := uint32(h) //nolint:gosec // its lower half
	step := uint32(h>>32) | 1
	for i := range positions {
		positions[i] = int64(position) * filterBits >> 32
		position += step
	}
	return positions, byte(h) //nolint:gosec // its last byte
}

// extend indexes the entries that the index lacks, from their rows (stored summaries) in r. It stops at the last full
// group of [groupEntries] in a ledger with size entries.
func (x *proofIndex) extend(r store.Reader, size int64) error {
	return scanRows(r, x.size.Load(), roundDownToGroup(size), x.addRow)
}

// discardBefore frees the blocks of Bloom filters that cover only entries before first, which must be a multiple of
// [groupEntries]. An empty index then starts at first.
func (x *proofIndex) discardBefore(first int64) {
	block, _, _ := locateGroup(first / groupEntries)
	blocks := *x.blocks.Load()
	kept := blocks[min(block, len(blocks)):]

	// Freed blocks become nil, so that the others keep their positions. Lookups may be reading the old list.
	x.blocks.Store(new(append(make([]*filterBlock, block), kept...)))
	x.size.Store(max(x.size.Load(), first))
}

// loadProofIndex brings the in-memory index, which finds a proof's entry by digest or envelope ID, up to date with the
// store. It skips pruned entries.
func (m *Machine) loadProofIndex() error {
	first, err := ledger.View{Reader: m.st}.First()
	if err != nil {
		return err
	}

	m.proofIndex.discardBefore(first)
	return m.proofIndex.extend(m.st, m.log.Size())
}

// addRow indexes the next entry, given its row (stored summary). Each group of [groupEntries] entries shares a Bloom
// filter, and lookups see the entry once its group is full.
func (x *proofIndex) addRow(index int64, r *row) {
	blocks := *x.blocks.Load()
	if block, words, _ := locateGroup(index / groupEntries); block == len(blocks) {
		// The list is copied, because lookups may be reading it.
		blocks = append(slices.Clip(blocks), &filterBlock{
			sliceWords: words,
			slices:     make([]atomic.Uint64, filterBits*words),
			tags:       make([]byte, 64*words*int64(keyKinds)*groupEntries),
		})
		x.blocks.Store(new(blocks))
	}

	if r.isProof {
		x.addKey(index, proofKey{byDigest, r.digest})
		x.addKey(index, proofKey{byEnvelopeID, r.envelopeID})
	}
	if (index+1)%groupEntries == 0 {
		x.storeFilter(index / groupEntries)
		x.size.Store(index + 1)
	}
}

// addKey adds a key of the entry at index to the Bloom filter of the current group of entries. It also stores the key's
// tag, one byte of its hash that tells the entries of a group apart.
func (x *proofIndex) addKey(index int64, key proofKey) {
	block, _, group := locateGroup(index / groupEntries)
	b := (*x.blocks.Load())[block]
	positions, tag := x.hash(key)
	for _, position := range positions {
		x.filter[position/64] |= 1 << (position % 64)
	}
	b.tagsOf(group, key.kind)[index%groupEntries] = tag
}

// storeFilter moves the Bloom filter of a full group of entries from x.filter into its block. A block stores many
// filters transposed: slice i has bit i of each. Writing the slices in order, once per group, is much faster than
// writing them at random for each key.
func (x *proofIndex) storeFilter(group int64) {
	block, _, group := locateGroup(group)
	b := (*x.blocks.Load())[block]
	for i, set := range x.filter {
		for ; set != 0; set &= set - 1 {
			position := int64(64*i + bits.TrailingZeros64(set))
			b.slices[position*b.sliceWords+group/64].Or(1 << (group % 64))
		}
	}
	clear(x.filter[:])
}

// tagsOf returns the tags of one kind of key for a group in the block, one byte per entry.
func (b *filterBlock) tagsOf(group int64, kind keyKind) []byte {
	return b.tags[(group*int64(keyKinds)+int64(kind))*groupEntries:][:groupEntries]
}

// candidates yields the indexes of the entries below size that may have a key, according to their Bloom filters, latest
// first. Each filter covers a group of [groupEntries] entries, and each block holds many filters. size is a multiple of
// groupEntries, and at most x.size.
func (x *proofIndex) candidates(key proofKey, size int64) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		positions, tag := x.hash(key)
		blocks := *x.blocks.Load()
		for groups := size / groupEntries; groups > 0; {
			block, _, lastGroup := locateGroup(groups - 1)
			if block >= len(blocks) || blocks[block] == nil {
				return // the rest is pruned
			}

			groups -= lastGroup + 1 // now the number of groups before this block
			for _, offset := range blocks[block].candidates(&positions, lastGroup, key.kind, tag) {
				if !yield(groups*groupEntries + offset) {
					return
				}
			}
		}
	}
}

// candidates searches the block's Bloom filters, one for each group of entries, up to lastGroup. positions are the
// key's filter bits, and tag is a byte of its hash that is stored for each entry. It returns the entries whose filter
// and tag match, latest first, as offsets from the block's first entry.
func (b *filterBlock) candidates(
	positions *[filterHashes]int64, lastGroup int64, kind keyKind, tag byte,
) (offsets []int64) {
	for word := lastGroup / 64; word >= 0; word-- {
		// The filters are transposed, so one word has the same filter bit of 64 groups.
		matches := ^uint64(0)
		for _, position := range positions {
			matches &= b.slices[position*b.sliceWords+word].Load()
		}

		for matches != 0 {
			highest := bits.Len64(matches) - 1
			matches &^= 1 << highest

			group := 64*word + int64(highest)

			// The writer may have added later groups than the caller's view contains.
			if group > lastGroup {
				continue
			}
			tags := b.tagsOf(group, kind)
			for i := bytes.LastIndexByte(tags, tag); i >= 0; i = bytes.LastIndexByte(tags[:i], tag) {
				offsets = append(offsets, group*groupEntries+int64(i))
			}
		}
	}
	return offsets
}

// find returns the latest entry that matches key, or [ErrNotFound]. Keys can collide, so it calls confirm to compare
// each candidate in full.
func (er entryReader) find(key proofKey, confirm func(*entry.Entry) bool) (*entry.Entry, error) {
	tail, err := er.unindexedRows()
	if err != nil {
		return nil, err
	}
	return er.findWithTail(tail, key, confirm)
}

// unindexedRows returns the rows (stored summaries) of the latest entries, which are not in a Bloom filter yet and must
// be searched one by one. It uses the machine's in-memory copy, and reads the store only if that copy is older or newer
// than this reader's state.
func (er entryReader) unindexedRows() (tailRows, error) {
	first := min(er.proofIndex.size.Load(), roundDownToGroup(er.size))
	count := er.size - first

	published := er.proofIndex.tail.Load()
	if published != nil && published.first == first && int64(len(published.rows)) >= count {
		return tailRows{first, published.rows[:count]}, nil
	}

	rows := make([]row, count)
	err := scanRows(er.committed, first, er.size, func(index int64, r *row) { rows[index-first] = *r })
	return tailRows{first, rows}, err
}

// findWithTail returns the latest entry that matches key and that confirm accepts, or [ErrNotFound]. tail has the
// summaries of the latest entries, which the index does not cover yet, so it searches those first.
func (er entryReader) findWithTail(tail tailRows, key proofKey, confirm func(*entry.Entry) bool) (*entry.Entry, error) {
	for i := range slices.Backward(tail.rows) {
		index := tail.first + int64(i)
		if !key.matches(&tail.rows[i]) || index < er.firstReadable {
			continue
		}
		if e, err := er.readEntry(index); err != nil || confirm(e) {
			return e, err
		}
	}

	return er.findIndexed(tail.first, key, confirm)
}

// findIndexed returns the latest of the first size entries that matches key and that confirm accepts, or [ErrNotFound].
// Those entries must be indexed. It narrows the candidates by Bloom filter, then by each entry's row (stored summary),
// and only then reads an entry.
func (er entryReader) findIndexed(size int64, key proofKey, confirm func(*entry.Entry) bool) (*entry.Entry, error) {
	for index := range er.proofIndex.candidates(key, size) {
		if index < er.firstReadable {
			break
		}

		r, err := readRow(er, index)
		if err != nil {
			return nil, err
		}
		if !key.matches(&r) {
			continue
		}
		if e, err := er.readEntry(index); err != nil || confirm(e) {
			return e, err
		}
	}
	return nil, ErrNotFound
}

// findEntryByDigest returns the entry that records the proof with a digest, or [ErrNotFound]. Unlike
// [entryReader.find], it also finds entries that are not committed yet.
func (m *Machine) findEntryByDigest(digest [32]byte) (*entry.Entry, error) {
	tail := tailRows{m.proofIndex.size.Load(), m.recentRows}
	return m.entryReader().findWithTail(tail, proofKey{byDigest, fingerprint(digest[:])}, matchDigest(digest))
}

// indexRecentRows moves the rows (summaries) of the latest entries from m.recentRows to the proof index, which takes
// only full groups of [groupEntries]. All rows in m.recentRows must be committed.
func (m *Machine) indexRecentRows() {
	from := m.proofIndex.size.Load()
	full := m.recentRows[:roundDownToGroup(m.log.Size())-from]
	for i := range full {
		m.proofIndex.addRow(from+int64(i), &full[i])
	}

	// Views may still read the earlier rows, so their memory is not reused.
	m.recentRows = m.recentRows[len(full):]
	m.publishRecentRows()
}

// publishRecentRows lets views search the summaries of the latest entries, which the proof index does not cover yet.
// All of them must be committed.
func (m *Machine) publishRecentRows() {
	m.proofIndex.tail.Store(&tailRows{first: m.proofIndex.size.Load(), rows: m.recentRows})
}

// loadRecentRows loads the rows (stored summaries) of the latest entries, which the proof index does not cover yet, and
// makes them visible to views.
func (m *Machine) loadRecentRows() error {
	defer m.publishRecentRows()
	return scanRows(m.st, m.proofIndex.size.Load(), m.log.Size(), func(_ int64, r *row) {
		m.recentRows = append(m.recentRows, *r)
	})
}

func matchDigest(digest [32]byte) func(*entry.Entry) bool {
	return func(e *entry.Entry) bool { return e.Envelope != nil && e.Envelope.Digest() == digest }
}
