package amend

import (
	"errors"
	"fmt"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
)

// Ledgers is what a node can read: the state of its own region, and its mirrors of the other regions' ledgers.
type Ledgers struct {
	Region   string                      // the node's own
	Document func() *federation.Document // the newest that the node knows
	// Read calls read with the state of a region. It fails if the node has no mirror of that region's ledger. Such a
	// region counts as silent.
	Read func(region string, read func(*fsm.View) error) error
}

// query returns a value from the state of a region.
func query[T any](l Ledgers, region string, read func(*fsm.View) (T, error)) (value T, err error) {
	err = l.Read(region, func(v *fsm.View) (err error) {
		value, err = read(v)
		return err
	})
	return value, err
}

// Federation reads the votes on the next document from the ledgers of all regions.
func (l Ledgers) Federation() (*Federation, error) {
	votes := &Federation{
		Region:    l.Region,
		Choices:   map[string]*fsm.Choice{},
		Versions:  map[string]int64{},
		CheckKept: l.CheckKept,
	}

	votes.Text = func(digest [32]byte) []byte {
		text, _ := l.DocumentText(digest) // the next poll tries again
		return text
	}

	err := l.Read(l.Region, func(v *fsm.View) (err error) {
		if votes.Document, err = v.Document(); err != nil {
			return err
		}
		return votes.addVotes(l.Region, v)
	})
	if err != nil {
		return nil, err
	}

	for _, name := range votes.Document.RegionNames() {
		if name != l.Region {
			// Without a mirror, the region counts as silent.
			_ = l.Read(name, func(v *fsm.View) error { return votes.addVotes(name, v) })
		}
	}

	return votes, nil
}

// addVotes adds the votes in a region's ledger, or the decision if that region has adopted the next document already.
func (f *Federation) addVotes(region string, v *fsm.View) error {
	d, err := v.Document()
	if err != nil {
		return err
	}

	f.Versions[region] = d.Version
	switch {
	case d.Version == f.Document.Version && d.Digest() == f.Document.Digest():
		f.Choices[region], err = v.Choice()
	case d.Version > f.Document.Version && f.Decided == nil:
		var decided *federation.Decision
		decided, err = v.DecisionOf(f.Document.Version + 1)
		if err == nil && f.Document.CheckDecision(decided) == nil {
			f.Decided = decided
		}
	}

	return err
}

// DocumentText looks for a federation document in this region's state, and then in the mirrors. If it finds none, the
// error is [fsm.ErrNotFound], or the error of reading this region's state if that failed.
func (l Ledgers) DocumentText(digest [32]byte) ([]byte, error) {
	read := func(v *fsm.View) ([]byte, error) { return v.DocumentText(digest) }
	text, err := query(l, l.Region, read)
	if err == nil {
		return text, nil
	}

	for _, name := range l.Document().RegionNames() {
		if name == l.Region {
			continue
		}
		if text, err := query(l, name, read); err == nil {
			return text, nil
		}
	}

	return nil, err
}

var errMirrorShort = errors.New("the mirror has fewer entries")

// CheckKept returns an error if a region's ledger does not begin with kept, the prefix that a proposed document says
// the region keeps in its new generation.
//
// If the mirror is too short to compare, it is enough that the document keeps all entries that this region voted for.
// The vote is a lock, so another ledger will get no votes from this region. See [fsm.Lock].
func (l Ledgers) CheckKept(region string, kept federation.Kept) error {
	compare := func(v *fsm.View) (err error) {
		if size, err := v.Ledger().Size(); err != nil || size < kept.Entries {
			return errors.Join(errMirrorShort, err)
		}
		same, err := fsm.Keeps(kept, v.Ledger())
		if errors.Is(err, fsm.ErrPruned) {
			return fmt.Errorf("the %d entries that region %s keeps are too old to compare: restore it from a newer "+
				"backup, or let it begin a new ledger: %w", kept.Entries, region, err)
		}
		if err == nil && !same {
			err = fmt.Errorf("the ledger of region %s does not begin with the %d entries that the document keeps",
				region, kept.Entries)
		}
		return err
	}
	if err := l.Read(region, compare); region == l.Region || !errors.Is(err, errMirrorShort) {
		return err
	}

	lock, err := query(l, l.Region, func(v *fsm.View) (*fsm.Lock, error) { return v.Lock(region) })
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		return nil
	case err == nil && lock.Last.Size > kept.Entries:
		return fmt.Errorf("this region voted for %d entries of region %s, but the document keeps %d, "+
			"and this node's mirror is too short to compare them", lock.Last.Size, region, kept.Entries)
	}

	return err
}
