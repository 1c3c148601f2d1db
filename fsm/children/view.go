package children

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/entry"
)

// View reads children.
type View struct{ state store.Reader }

// NewView returns the view of a region's state.
func NewView(state store.Reader) View { return View{state: state} }

// Child is a federation that is or was registered in this region.
type Child struct {
	Name           string // under which it is registered
	Federation     string // name in its document
	Document       int64  // version of the latest document that this region knows
	DocumentDigest [32]byte
	Removed        bool
	Regions        []Region // of all its documents, sorted by name
}

// Region is a region of a child, with its last anchor.
type Region struct {
	Name string
	Anchor
}

// Get returns the child federation with a name, even if it was removed, or [store.ErrNotFound].
func (v View) Get(name string) (*Child, error) {
	r, err := kv.Get[childRecord](v.state, stateChild.Key(name), fmt.Sprintf("child %.80q", name))
	if err != nil {
		return nil, err
	}
	c, err := v.describeChild(r)
	return &c, err
}

// List lists the child federations whose names come after the given one, sorted by name. It returns at most
// min(countMax, [kv.PageMax]) items.
func (v View) List(after string, countMax int) ([]Child, error) {
	records, err := kv.List[childRecord](v.state, stateChild, stateChild.After(after), countMax)
	children := make([]Child, len(records))
	for i := 0; i < len(records) && err == nil; i++ {
		children[i], err = v.describeChild(&records[i])
	}
	return children, err
}

// describeChild returns the public form of a child federation's record, with each region's anchor.
func (v View) describeChild(r *childRecord) (Child, error) {
	c := Child{
		Name:           r.Name,
		Federation:     r.Federation,
		Document:       r.Document,
		DocumentDigest: r.DocumentDigest,
		Removed:        r.Removed,
	}

	for _, region := range r.Regions {
		stored, err := kv.Get[regionRecord](v.state, regionRecordKey(r.Name, region), "child region")
		if err != nil {
			return c, err
		}
		c.Regions = append(c.Regions, Region{region, stored.Last})
	}

	return c, nil
}

// HasKey reports whether key is the current cosign key of a child federation's region, with which that region signs its
// proofs.
func (v View) HasKey(child, region string, key [32]byte) bool {
	a, err := registry.NewView(v.state).Agent(entry.ChildAgent(child, region))
	return err == nil && a.PublicKey == key && a.RevokedMillis == 0
}
