package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// bundlesAhead is the number of bundles that are read and verified ahead of execution.
const bundlesAhead = 2

// bundle is a run of consecutive entries that are in the tree. They are parsed, and the signatures of their proofs are
// verified.
type bundle struct {
	first   int64
	entries [][]byte
	parsed  []*entry.Entry
	err     error // why there are no more entries
}

// readAhead starts a goroutine that reads and verifies the tree's bundles, beginning at entry index from. The channel
// closes early only after an error or when the context ends. The caller must call stop.
func readAhead(
	ctx context.Context, source Source, token string, tree tlog.Tree, from int64,
) (_ <-chan bundle, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	bundles := make(chan bundle, bundlesAhead)
	tiles := NewTiles(ctx, source, token, tree)
	verifier := pci.NewVerifier() // keeps the decoded keys of the agents
	var reader sync.WaitGroup
	reader.Go(func() {
		defer close(bundles)
		for from < tree.N {
			b := bundle{first: from}
			base := from / torchwood.TileWidth * torchwood.TileWidth
			_, b.entries, b.err = tiles.Entries(base / torchwood.TileWidth)
			if b.err == nil {
				// A resumed audit may start in the middle of a bundle.
				b.entries = b.entries[from-base:]
				b.parse(verifier)
			}

			select {
			case bundles <- b:
			case <-ctx.Done():
				return
			}

			if b.err != nil {
				return
			}
			from += int64(len(b.entries))
		}
	})

	return bundles, func() { cancel(); reader.Wait() }
}

// Tiles reads a ledger's tiles and verifies them against the tree root. Errors either come from the source or wrap
// [ErrInvalid].
type Tiles struct {
	// Save, if non-nil, is called with each verified hash tile, possibly more than once.
	Save func(t tlog.Tile, data []byte)

	ctx      context.Context
	source   Source
	token    string
	tree     tlog.Tree
	cache    map[tlog.Tile][]byte // verified tiles that are needed again: partial ones, and those above level 0
	fetched  []tlog.Tile          // tiles requested during the current withHashReader call
	fetchErr error                // why a tile could not be read
}

// NewTiles returns a reader for the tiles of tree, usable until ctx is done. The token is the same as in [Config].
func NewTiles(ctx context.Context, source Source, token string, tree tlog.Tree) *Tiles {
	return &Tiles{ctx: ctx, source: source, token: token, tree: tree, cache: map[tlog.Tile][]byte{}}
}

// EntriesTile returns the entry tile with the given number in a tree of size treeSize. The last tile may be partial.
func EntriesTile(number, treeSize int64) tlog.Tile {
	return tlog.Tile{
		H: torchwood.TileHeight,
		L: -1,
		N: number,
		W: int(min(torchwood.TileWidth, treeSize-number*torchwood.TileWidth)),
	}
}

// Entries returns the entry bundle with the given number, both as raw data and split into entries.
func (t *Tiles) Entries(number int64) (data []byte, entries [][]byte, err error) {
	tile := EntriesTile(number, t.tree.N)
	if data, err = t.source.Tile(t.ctx, tile, t.token); err != nil {
		return nil, nil, err
	}
	if entries, err = splitEntries(data, tile.W); err != nil {
		return nil, nil, invalidf("%s: %w", torchwood.TilePath(tile), err)
	}

	hashes, err := t.Hashes(number)
	if err != nil {
		return nil, nil, err
	}

	base := number * torchwood.TileWidth
	for i, entry := range entries {
		if merkle.LeafHash(entry) != hashes[i] {
			return nil, nil, invalidf("entry %d: hash does not match the attested tree of %d entries",
				base+int64(i), t.tree.N)
		}
	}

	return data, entries, nil
}

// Hashes returns the leaf hashes of the entry bundle with the given number. It does not require a token.
func (t *Tiles) Hashes(number int64) ([]tlog.Hash, error) {
	indexes := make([]int64, EntriesTile(number, t.tree.N).W)
	for i := range indexes {
		indexes[i] = tlog.StoredHashIndex(0, number*torchwood.TileWidth+int64(i))
	}
	return t.ReadHashes(indexes)
}

// ReadHashes implements [tlog.HashReader].
func (t *Tiles) ReadHashes(indexes []int64) (hashes []tlog.Hash, err error) {
	err = t.withHashReader(func(r tlog.HashReader) error {
		hashes, err = r.ReadHashes(indexes)
		return err
	})
	return hashes, err
}

// Entry is a parsed ledger entry and its raw encoding.
type Entry struct {
	*entry.Entry
	Text []byte
}

// Backward returns an iterator over the entries, newest first. Iteration stops after an error.
func (t *Tiles) Backward() iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		bundles := (t.tree.N + torchwood.TileWidth - 1) / torchwood.TileWidth
		for number := bundles - 1; number >= 0; number-- {
			_, rawEntries, err := t.Entries(number)
			if err = cmp.Or(err, context.Cause(t.ctx)); err != nil {
				yield(Entry{}, err)
				return
			}
			for _, raw := range slices.Backward(rawEntries) {
				entry, err := ParseEntry(raw)
				more := yield(Entry{entry, raw}, err)
				if !more || err != nil {
					return
				}
			}
		}
	}
}

// ParseEntry is like [entry.Parse], but its errors wrap [ErrInvalid].
func ParseEntry(data []byte) (*entry.Entry, error) {
	e, err := entry.Parse(data)
	if err != nil {
		return nil, invalidf("%w", err)
	}
	return e, nil
}

// ParseBrief is like [entry.ParseBrief], but its errors wrap [ErrInvalid].
func ParseBrief(data []byte) (*entry.Entry, error) {
	e, err := entry.ParseBrief(data)
	if err != nil {
		return nil, invalidf("%w", err)
	}
	return e, nil
}

// InclusionPath returns the inclusion path of an entry.
func (t *Tiles) InclusionPath(index int64) (path []merkle.Hash, err error) {
	err = t.withHashReader(func(r tlog.HashReader) error {
		path, err = tlog.ProveRecord(t.tree.N, index, r)
		return err
	})
	return path, err
}

// CheckExtends verifies that the tree is an append-only extension of an earlier, smaller tree.
func (t *Tiles) CheckExtends(earlier tlog.Tree) error {
	var proof tlog.TreeProof
	if err := t.withHashReader(func(r tlog.HashReader) (err error) {
		proof, err = tlog.ProveTree(t.tree.N, earlier.N, r)
		return err
	}); err != nil {
		return err
	}

	if err := merkle.CheckConsistency(proof, t.tree.N, t.tree.Hash, earlier.N, earlier.Hash); err != nil {
		return invalidf("the ledger of %d entries does not extend the earlier ledger of %d entries: "+
			"the region's ledger has forked (%w)", t.tree.N, earlier.N, err)
	}
	return nil
}

// splitEntries splits a tile into exactly count entries.
func splitEntries(data []byte, count int) ([][]byte, error) {
	entries := make([][]byte, 0, count)
	for i := range count {
		if len(data) == 0 {
			return nil, fmt.Errorf("found %d entries, expected %d", i, count)
		}
		entry, rest, err := torchwood.ReadTileEntry(data)
		if err != nil {
			return nil, fmt.Errorf("entry %d: %w", i, err)
		}
		entries = append(entries, entry)
		data = rest
	}

	if len(data) > 0 {
		return nil, fmt.Errorf("%d trailing bytes after %d entries", len(data), count)
	}
	return entries, nil
}

// parse parses the entries and verifies the signatures of their proofs. It sets b.err if one is invalid.
func (b *bundle) parse(verifier *pci.Verifier) {
	envelopes := make([]*pci.Envelope, 0, len(b.entries))
	indexes := make([]int64, 0, len(b.entries))
	b.parsed = make([]*entry.Entry, len(b.entries))
	for i, text := range b.entries {
		index := b.first + int64(i)
		e, err := entry.Parse(text)
		if err != nil {
			b.err = invalidf("entry %d: %w", index, err)
			return
		}

		b.parsed[i] = e
		if e.Envelope != nil {
			envelopes = append(envelopes, e.Envelope)
			indexes = append(indexes, index)
		}
	}

	for i, err := range verifier.VerifyBatch(envelopes) {
		if err != nil {
			b.err = invalidf("entry %d: invalid proof signature: %w", indexes[i], err)
			return
		}
	}
}

// withHashReader calls read with a reader whose hashes are verified against the tree's root. If a tile cannot be
// fetched, it returns that error. Any other error of read matches [ErrInvalid], and names the fetched tiles.
func (t *Tiles) withHashReader(read func(tlog.HashReader) error) error {
	t.fetched = nil
	t.fetchErr = nil
	err := read(tlog.TileHashReader(t.tree, (*hashTiles)(t)))
	switch {
	case t.fetchErr != nil:
		return t.fetchErr
	case err != nil:
		paths := make([]string, len(t.fetched))
		for i, tile := range t.fetched {
			paths[i] = torchwood.TilePath(tile)
		}
		return invalidf("one of the hash tiles %v does not match the attested root of %d entries: %w",
			paths, t.tree.N, err)
	}

	return nil
}

// hashTiles implements [tlog.TileReader], which checks the tiles against the root of the tree.
type hashTiles Tiles

func (*hashTiles) Height() int { return torchwood.TileHeight }

// ReadTiles implements [tlog.TileReader]. It returns the tiles from the cache or the source, and checks only their
// length.
func (h *hashTiles) ReadTiles(tiles []tlog.Tile) ([][]byte, error) {
	data := make([][]byte, len(tiles))
	for i, t := range tiles {
		if cached, ok := h.cache[t]; ok {
			data[i] = cached
			continue
		}

		h.fetched = append(h.fetched, t)
		data[i], h.fetchErr = h.source.Tile(h.ctx, t, "")
		if h.fetchErr != nil {
			return nil, h.fetchErr
		}
		if len(data[i]) != t.W*tlog.HashSize {
			h.fetchErr = invalidf("%s: got %d bytes, want %d hashes", torchwood.TilePath(t), len(data[i]), t.W)
			return nil, h.fetchErr
		}
	}

	return data, nil
}

// SaveTiles implements [tlog.TileReader], which calls it with verified tiles. It caches those that will be needed
// again.
func (h *hashTiles) SaveTiles(tiles []tlog.Tile, data [][]byte) {
	for i, t := range tiles {
		if t.L > 0 || t.W < torchwood.TileWidth {
			h.cache[t] = data[i]
		}
		if h.Save != nil {
			h.Save(t, data[i])
		}
	}
}

// ErrInvalid is wrapped by every error that indicates an invalid ledger.
var ErrInvalid = errors.New("invalid ledger")

// InvalidError reports an invalid ledger. It matches both [ErrInvalid] and its cause.
type InvalidError struct{ Cause error }

// Error implements error.
func (e *InvalidError) Error() string { return ErrInvalid.Error() + ": " + e.Cause.Error() }

// Unwrap returns [ErrInvalid] and the cause.
func (e *InvalidError) Unwrap() []error { return []error{ErrInvalid, e.Cause} }

// invalidf formats an error that matches [ErrInvalid].
func invalidf(format string, args ...any) error {
	return &InvalidError{Cause: fmt.Errorf(format, args...)}
}
