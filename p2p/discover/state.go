package discover

import (
	"context"
	"encoding/json"
	"slices"
)

// Refresh queries all known nodes for the region's current voters now. A short-lived command calls it after it has
// changed the region.
func (f *Finder) Refresh(ctx context.Context) {
	f.withQueryLock(ctx, func() { f.runRound(ctx, f.knownNodes(), dialGrace) })
}

// Covers reports whether one saved result of [Finder.State] contains all changes of the region's voters that another
// does, so that it can replace that one. A damaged state has no changes.
func Covers(state, other []byte) bool {
	var next, prev savedState
	_ = json.Unmarshal(state, &next)
	_ = json.Unmarshal(other, &prev)

	has := map[[32]byte]bool{}
	for _, c := range next.Changes {
		has[c.id()] = true
	}
	return !slices.ContainsFunc(prev.Changes, func(c change) bool { return !has[c.id()] })
}
