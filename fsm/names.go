package fsm

import (
	"bytes"
	"hash/maphash" //nolint:depguard // it decides only how fast a search is
	"iter"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/bizra/bizra/fsm/store"
)

// names finds entries by the digest or the id of their envelope. Rows have both, but they lie in the order of the entries. So that a search
// need not read all rows, there is a Bloom filter in memory for every group of namedEvery entries. It says whether the group may have a name.
// Nothing is stored: the filters are made from the rows at start. One goroutine adds entries while others search.
type names struct {
	seed   maphash.Seed // unknown to senders, who could otherwise choose digests that many filters seem to have
	blocks atomic.Pointer[[]*nameBlock]
	size   atomic.Int64 // entries that the filters cover, a multiple of namedEvery
}

// nameBlock has the filters of many groups side by side: bit i of each row belongs to the filter of group i. A search then reads a few
// cache lines for 512 groups.
type nameBlock struct {
	words int64           // in a row
	rows  []atomic.Uint64 // nameRows
	marks []byte          // of each group: one for each digest, and then one for each envelope id
}

const (
	// namedEvery is the number of entries in a group. A lookup reads the rows of all entries after the last complete group.
	namedEvery = 1 << 8
	// nameRows is the length of a filter, 16 bits for each name. Each name sets 8 of them. A filter is then wrong about one name in 1,700, so
	// a search of ten million entries looks into some 20 groups in vain. With the marks, that takes 6 bytes of memory for each entry.
	nameRows, nameHashes = 2 * namedEvery * 16, 8
	// nameWords is the number of words in a row. The first block has one, so that a small ledger takes little memory.
	nameWords = 8
)

type nameKind int64

const (
	nameDigest nameKind = iota
	nameEnvelopeID
	nameKinds
)

// entryName is a name that an entry may have.
type entryName struct {
	kind nameKind
	name uint64
}

func (n entryName) isOf(r *row) bool {
	return r.proof && (n.kind == nameDigest && n.name == r.digest || n.kind == nameEnvelopeID && n.name == r.envelopeID)
}

func newNames() *names {
	n := &names{seed: maphash.MakeSeed()}
	n.blocks.Store(new([]*nameBlock))
	return n
}

// named is how many entries of a ledger are in complete groups.
func named(size int64) int64 { return size - size%namedEvery }

// placeOf returns the block that has a group, the number of words in its rows, and the number of the group in the block.
func placeOf(group int64) (block int, words, at int64) {
	if group < 64 {
		return 0, 1, group
	}
	group -= 64
	return int(1 + group/(64*nameWords)), nameWords, group % (64 * nameWords)
}

// hash returns the rows that are set for a name, and its mark.
func (n *names) hash(name entryName) (rows [nameHashes]int64, mark byte) {
	h := maphash.Comparable(n.seed, name)
	at, step := uint32(h), uint32(h>>32)|1 //nolint:gosec // its halves
	for i := range rows {
		rows[i] = int64(uint64(at) * nameRows >> 32)
		at += step
	}
	return rows, byte(h) //nolint:gosec // its last byte
}

// extend adds the complete groups of a ledger of a size, whose rows r has.
func (n *names) extend(r store.Reader, size int64) error {
	return scanRows(r, n.size.Load(), named(size), n.addRow)
}

// addRow adds the next entry. Searches see it when its group is complete.
func (n *names) addRow(index int64, r *row) {
	blocks := *n.blocks.Load()
	if block, words, _ := placeOf(index / namedEvery); block == len(blocks) {
		blocks = append(blocks[:block:block], &nameBlock{words, make([]atomic.Uint64, nameRows*words), make([]byte, 64*words*int64(nameKinds)*namedEvery)})
		n.blocks.Store(new(blocks))
	}
	if r.proof {
		n.add(index, entryName{nameDigest, r.digest})
		n.add(index, entryName{nameEnvelopeID, r.envelopeID})
	}
	if (index+1)%namedEvery == 0 {
		n.size.Store(index + 1)
	}
}

func (n *names) add(index int64, name entryName) {
	block, _, group := placeOf(index / namedEvery)
	b := (*n.blocks.Load())[block]
	rows, mark := n.hash(name)
	for _, row := range rows {
		word := &b.rows[row*b.words+group/64]
		if was := word.Load(); was&(1<<(group%64)) == 0 {
			word.Store(was | 1<<(group%64)) // nobody else writes
		}
	}
	b.marksOf(group, name.kind)[index%namedEvery] = mark
}

func (b *nameBlock) marksOf(group int64, kind nameKind) []byte {
	return b.marks[(group*int64(nameKinds)+int64(kind))*namedEvery:][:namedEvery]
}

// find yields the entries below a size that may have a name, the newest first. The size is that of complete groups which n covers.
func (n *names) find(name entryName, size int64) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		rows, mark := n.hash(name)
		blocks := *n.blocks.Load()
		for groups := size / namedEvery; groups > 0; {
			block, _, last := placeOf(groups - 1)
			groups -= last + 1
			for _, at := range blocks[block].find(&rows, last, name.kind, mark) {
				if !yield(groups*namedEvery + at) {
					return
				}
			}
		}
	}
}

// find returns the entries that may have a name, the newest first, from a block's groups up to the given last one.
func (b *nameBlock) find(rows *[nameHashes]int64, last int64, kind nameKind, mark byte) (found []int64) {
	for word := last / 64; word >= 0; word-- {
		groups := ^uint64(0)
		for _, row := range rows {
			groups &= b.rows[row*b.words+word].Load()
		}
		for ; groups != 0; groups &^= 1 << (bits.Len64(groups) - 1) {
			group := 64*word + int64(bits.Len64(groups)) - 1
			if group > last {
				continue
			}
			marks := b.marksOf(group, kind)
			for i := bytes.LastIndexByte(marks, mark); i >= 0; i = bytes.LastIndexByte(marks[:i], mark) {
				found = append(found, group*namedEvery+int64(i))
			}
		}
	}
	return found
}

// find returns the newest entry with a name for which is returns true, or [ErrNotFound]. Two proofs can have the same name.
func (es entries) find(name entryName, is func(*Entry) bool) (*Entry, error) {
	covered := min(es.names.size.Load(), named(es.size))
	var newest []int64
	if err := scanRows(es.committed, covered, es.size, func(index int64, r *row) {
		if name.isOf(r) {
			newest = append(newest, index)
		}
	}); err != nil {
		return nil, err
	}
	for _, index := range slices.Backward(newest) {
		if e, err := es.entry(index); err != nil || is(e) {
			return e, err
		}
	}
	return es.findNamed(covered, name, is)
}

// findNamed searches the first entries, which the filters cover.
func (es entries) findNamed(covered int64, name entryName, is func(*Entry) bool) (*Entry, error) {
	for index := range es.names.find(name, covered) {
		r, err := readRow(es, index)
		if err != nil {
			return nil, err
		}
		if !name.isOf(&r) {
			continue
		}
		if e, err := es.entry(index); err != nil || is(e) {
			return e, err
		}
	}
	return nil, ErrNotFound
}

// entryOf returns the entry that records the proof of a digest, or [ErrNotFound]. The rows of the newest entries are kept in memory,
// so that a client that repeats recorded proofs cannot make the region search rows.
func (m *Machine) entryOf(digest [32]byte) (*Entry, error) {
	es, covered, name := m.entries(), m.names.size.Load(), nameOf(digest[:])
	for i, recent := range slices.Backward(m.recent) {
		if recent.digest != name {
			continue
		}
		if e, err := es.entry(covered + int64(i)); err != nil || isProof(digest)(e) {
			return e, err
		}
	}
	return es.findNamed(covered, entryName{nameDigest, name}, isProof(digest))
}

// nameEntries adds committed entries to the names, once there are enough of them.
func (m *Machine) nameEntries() {
	from := m.names.size.Load()
	complete := m.recent[:named(m.log.Size())-from]
	for i := range complete {
		m.names.addRow(from+int64(i), &complete[i])
	}
	m.recent = slices.Delete(m.recent, 0, len(complete))
}

// loadRecent reads the rows of the entries that the filters do not cover.
func (m *Machine) loadRecent() error {
	m.recent = m.recent[:0]
	return scanRows(m.st, m.names.size.Load(), m.log.Size(), func(_ int64, r *row) { m.recent = append(m.recent, *r) })
}

func isProof(digest [32]byte) func(*Entry) bool {
	return func(e *Entry) bool { return e.Envelope != nil && e.Envelope.Digest() == digest }
}
