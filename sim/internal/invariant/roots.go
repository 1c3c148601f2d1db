package invariant

import (
	"fmt"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sim/internal/world"
)

// Prefix identifies the first entries of a ledger.
type Prefix struct {
	Size int64
	Root merkle.Hash
}

// String returns the size and the start of the root.
func (p Prefix) String() string { return fmt.Sprintf("%d entries with root %x", p.Size, p.Root[:4]) }

// RootTree links each root that any ledger has had to the root with one entry less. Forks are its branches. It compares
// checkpoints after every node has pruned their hashes. It is safe for concurrent use.
type RootTree struct {
	mu    sync.Mutex
	links map[merkle.Hash]rootLink
}

type rootLink struct {
	parent merkle.Hash
	day    int64 // of the world, when the root was first seen
}

// record adds the roots of a ledger that are new. It must be called before the ledger prunes their hashes.
func (t *RootTree) record(v ledger.View, day int64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	// After an error, a link is missing, and relate says that it cannot compare.
	size, err := v.Size()
	if err != nil {
		return
	}
	root, err := v.Root(size)
	if err != nil {
		return
	}

	for ; size > 0; size-- {
		if _, known := t.links[root]; known {
			return
		}

		parent, err := v.Root(size - 1)
		if err != nil {
			return
		}
		t.links[root] = rootLink{parent, day}
		root = parent
	}
}

// Relation says whether two prefixes belong to one ledger.
type Relation int

// The relations. Without a recorded ledger that has the longer prefix, it is unknown.
const (
	Unknown Relation = iota
	SameLedger
	Forked
)

// Relate compares two prefixes.
func (t *RootTree) Relate(a, b Prefix) Relation {
	t.mu.Lock()
	defer t.mu.Unlock()

	short, long := a, b
	if a.Size > b.Size {
		short, long = b, a
	}

	for long.Size > short.Size {
		link, known := t.links[long.Root]
		if !known {
			return Unknown
		}
		long = Prefix{long.Size - 1, link.parent}
	}

	if long != short {
		return Forked
	}
	return SameLedger
}

// DayOf returns the day on which a root was first seen.
func (t *RootTree) DayOf(root merkle.Hash) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.links[root].day
}

// RecordRoots adds the ledgers of the running voters among some nodes to the tree of roots. It does not matter whether
// they are honest, because the tree has only hashes.
func (a *Auditor) RecordRoots(nodes []*world.Node) {
	for _, n := range nodes {
		if !n.Votes {
			continue
		}
		_ = n.Read(func(v *fsm.View) error {
			a.roots.record(v.Ledger(), a.world.Days.Load())
			return nil
		})
	}
}

// IsIn reports whether a ledger begins with the prefix.
func (p Prefix) IsIn(v ledger.View) bool {
	root, err := v.Root(p.Size)
	return err == nil && root == p.Root
}

// Roots returns the tree that [Auditor.RecordRoots] fills.
func (a *Auditor) Roots() *RootTree { return &a.roots }
