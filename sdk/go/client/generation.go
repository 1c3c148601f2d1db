package client

import (
	"cmp"
	"errors"
	"sync"

	"github.com/bizra/bizra/sdk/wire"
)

// A region that is restored loses its latest entries, and new entries get their indexes. So a position in the ledger,
// such as an index or the `next` of a list, is only valid in one generation. A [Client] remembers the generation of its
// first response, and sends it with each position.

// WasRestored returns the point where the ledger resumes if err was caused by a position from another generation, and
// nil otherwise. A client returns this error once and assumes that later positions belong to the new generation.
func WasRestored(err error) *wire.Restored {
	if p, ok := errors.AsType[*wire.Problem](err); ok {
		return p.Restored
	}
	return nil
}

// Generation returns the ID of the generation that the client's positions belong to, or "" before the first response.
// Save it with a position and pass it to the next client as [Config.Generation].
func (c *Client) Generation() string {
	c.generations.mu.Lock()
	defer c.generations.mu.Unlock()
	return c.generations.positions
}

// generationTracker remembers which generation the client's positions and tiles belong to.
type generationTracker struct {
	mu        sync.Mutex
	positions string // generation of indexes and cursors
	tiles     string // generation of the latest checkpoint that was read
}

// addToRequest adds the generation parameter to a request for a tile or with a cursor, so that the node can detect a
// position from before a restore.
func (g *generationTracker) addToRequest(r *request) {
	g.mu.Lock()
	defer g.mu.Unlock()

	hasCursor := r.query.Has("after") || r.query.Has("before") || r.query.Has("from")
	switch {
	case r.isTile && g.tiles != "" && g.tiles != wire.FirstGeneration:
		// The parameter changes the URL, so that a cache cannot serve a tile from before the restore.
		r.query = query(wire.GenerationParam, g.tiles)
	case g.positions != "" && r.path != "/v1/patterns" && hasCursor:
		// For patterns, "from" is an offset in a list, not a ledger position.
		r.query.Set(wire.GenerationParam, g.positions)
	}
}

// observeResponse updates the generations from a response. That of positions is taken from the first successful
// response, and changes only when a node reports a restore.
func (g *generationTracker) observeResponse(r *request, res *response) {
	g.mu.Lock()
	defer g.mu.Unlock()

	switch p := res.problem(); {
	case r.isTile:
		// A tile may come from a cache, so its generation may be an old one.
	case p != nil && p.Restored != nil:
		g.positions = p.Restored.Generation
	case r.path == "/checkpoint":
		g.tiles = res.header.Get(wire.HeaderGeneration)
	case p == nil:
		g.positions = cmp.Or(g.positions, res.header.Get(wire.HeaderGeneration))
	}
}
