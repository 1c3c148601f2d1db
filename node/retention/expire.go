package retention

import (
	"context"
	"errors"
	"maps"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
)

// contents describes the ledger in a store that is set aside.
type contents struct {
	originLine  string // the origin line, which names the generation
	first, size int64
	// attested is the number of entries that were certified or voted for. Later ones may be one peer's invention.
	attested int64
	root     tlog.Hash // of the attested entries

	generation string    // the ID, which changes with each recovery
	wholeRoot  tlog.Hash // of all entries
}

// expireAside deletes the stores that are set aside and no longer needed.
func (p *Pruner) expireAside(ctx context.Context, ledgers []Ledger) error {
	return p.Aside.withStores(ctx, func(stores []asideStore) (err error) {
		p.trackSetAsideStores(stores)

		for _, store := range stores {
			if ctx.Err() != nil {
				return err
			}

			var live *Ledger
			if at := slices.IndexFunc(ledgers, func(l Ledger) bool { return l.Region == store.region }); at >= 0 {
				live = &ledgers[at]
			}
			if p.mayDelete(ctx, store, live) {
				err = errors.Join(err, p.Aside.remove(store, "its entries have expired, or the node has them again"))
			}
		}
		return err
	})
}

// trackSetAsideStores starts the retention period of new stores, and forgets those that are gone.
func (p *Pruner) trackSetAsideStores(stores []asideStore) {
	found := make(map[string]int64, len(stores))
	for _, store := range stores {
		since, isKnown := p.journal.SetAside[store.name]
		if !isKnown {
			since = p.journal.Today
		}
		found[store.name] = since
	}

	p.journal.unsaved = p.journal.unsaved || !maps.Equal(found, p.journal.SetAside)
	p.journal.SetAside = found
	maps.DeleteFunc(p.contents, func(name string, _ contents) bool {
		_, exists := found[name]
		return !exists
	})
}

// mayDelete reports whether a store may be deleted. live is the ledger of its region that the node follows, or nil.
func (p *Pruner) mayDelete(ctx context.Context, store asideStore, live *Ledger) bool {
	old := p.contentsOf(store)
	held := storedRange{
		first:      old.first,
		size:       old.size,
		arrivals:   []arrival{{Day: p.journal.SetAside[store.name], Size: old.size}},
		copiedFrom: unknownSize,
	}

	// The entries of one ledger have one age, whichever store has them.
	successor, continues := p.findSuccessor(live, old)
	if continues {
		held.copiedFrom = successor.first
		held.arrivals = append(held.arrivals, successor.arrivals...)
	}

	if p.journal.deletable(held) < old.size {
		return false
	}
	if live == nil || live.Archived == nil || old.size == 0 {
		return true
	}

	// The archive is checked against the live ledger, so it says nothing about another one.
	if !continues {
		return false
	}

	lastTileEnd := ledger.TileStart(old.size + ledger.TileWidth - 1)
	onlyHereUntil := min(lastTileEnd, successor.first)
	if onlyHereUntil <= old.first {
		return true
	}
	_, lacking := live.Archived(ctx, old.first, onlyHereUntil)
	return lacking == nil
}

// findSuccessor returns what the node holds of a live ledger, if that provably continues the attested entries of an old
// store.
func (p *Pruner) findSuccessor(live *Ledger, old contents) (successor storedRange, continues bool) {
	if live == nil || old.originLine == "" {
		return successor, false
	}

	err := fsm.WithView(live.State, func(v *fsm.View) (err error) {
		if successor, err = p.journal.observe(live.Region, v); err != nil {
			return err
		}

		doc, err1 := v.Document()
		certified, err2 := v.CertifiedSize()
		generations, err3 := v.Documents().Generations()
		if err := errors.Join(err1, err2, err3); err != nil {
			return err
		}

		// A recovery can lose acknowledged entries that were not yet attested, and the store may be their only copy.
		if generations.ID() != old.generation && old.size > old.attested && !hasRoot(v, old.size, old.wholeRoot) {
			return nil
		}

		// After a readmission, only the old mirrors can vouch for the snapshot that the new ones have imported.
		if live.Keys != nil {
			if _, verified, err := v.VerifiedFrom(live.Keys); err != nil || !verified {
				return err
			}
		}

		hasAttested := old.attested == 0 || hasRoot(v, old.attested, old.root)
		continues = doc.OriginLine(live.Region) == old.originLine && certified >= old.attested && hasAttested
		return nil
	})
	return successor, continues && err == nil
}

// contentsOf reads a store once. A store that cannot be read may have any entries, and is read again in the next round.
func (p *Pruner) contentsOf(store asideStore) contents {
	if known, ok := p.contents[store.name]; ok {
		return known
	}

	var found contents
	err := p.ReadStore(store.region, p.Aside.path(store.name), func(v *fsm.View) (err error) {
		found, err = p.readContents(store.region, v)
		return err
	})
	if err != nil {
		p.Log.Debug("failed to read a set-aside store", "directory", p.Aside.path(store.name), "error", err)
		return contents{size: unknownSize}
	}

	p.contents[store.name] = found
	return found
}

func (p *Pruner) readContents(region string, v *fsm.View) (found contents, err error) {
	if found.size, err = v.Ledger().Size(); err != nil || found.size == 0 {
		return found, err
	}

	doc, err1 := v.Document()
	first, err2 := v.Ledger().First()
	certified, err3 := v.CertifiedSize()
	attested, err4 := p.Attested(region, v)
	generations, err5 := v.Documents().Generations()
	wholeRoot, err6 := v.Ledger().Root(found.size)
	if err := errors.Join(err1, err2, err3, err4, err5, err6); err != nil {
		return found, err
	}

	found.originLine = doc.OriginLine(region)
	found.generation = generations.ID()
	found.wholeRoot = wholeRoot
	found.first = first
	found.attested = max(certified, attested)
	if found.attested > 0 {
		found.root, err = v.Ledger().Root(found.attested)
	}
	return found, err
}
