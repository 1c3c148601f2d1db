package sim

import (
	"fmt"
	"sync"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
)

// prefix identifies the first entries of a ledger.
type prefix struct {
	size int64
	root ledger.Hash
}

// String returns the size and the start of the root.
func (p prefix) String() string { return fmt.Sprintf("%d entries with root %x", p.size, p.root[:4]) }

// rootTree links each root that any ledger has had to the root with one entry less. Forks are its branches. It compares
// checkpoints after every node has pruned their hashes. It is safe for concurrent use.
type rootTree struct {
	mu    sync.Mutex
	links map[ledger.Hash]rootLink
}

type rootLink struct {
	parent ledger.Hash
	day    int64 // of the world, when the root was first seen
}

// record adds the roots of a ledger that are new. It must be called before the ledger prunes their hashes.
func (t *rootTree) record(v ledger.View, day int64) {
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

// relation says whether two prefixes belong to one ledger.
type relation int

// The relations. Without a recorded ledger that has the longer prefix, it is unknown.
const (
	relationUnknown relation = iota
	relationOneLedger
	relationForked
)

// relate compares two prefixes.
func (t *rootTree) relate(a, b prefix) relation {
	t.mu.Lock()
	defer t.mu.Unlock()

	short, long := a, b
	if a.size > b.size {
		short, long = b, a
	}

	for long.size > short.size {
		link, known := t.links[long.root]
		if !known {
			return relationUnknown
		}
		long = prefix{long.size - 1, link.parent}
	}

	if long != short {
		return relationForked
	}
	return relationOneLedger
}

// dayOf returns the day on which a root was first seen.
func (t *rootTree) dayOf(root ledger.Hash) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.links[root].day
}

// recordRoots adds the ledgers of the running voters among some nodes to the tree of roots. It does not matter whether
// they are honest, because the tree has only hashes.
func (a *Auditor) recordRoots(nodes []*Node) {
	for _, n := range nodes {
		if !n.Votes {
			continue
		}
		_ = n.read(func(v *fsm.View) error {
			a.roots.record(v.Ledger(), a.world.days.Load())
			return nil
		})
	}
}

// isIn reports whether a ledger begins with the prefix.
func (p prefix) isIn(v ledger.View) bool {
	root, err := v.Root(p.size)
	return err == nil && root == p.root
}

// Roots returns the tree that [Auditor.recordRoots] fills.
func (a *Auditor) Roots() *rootTree { return &a.roots }
