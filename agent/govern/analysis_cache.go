package govern

import (
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/guard/origin"
)

// Limits of [analysisCache]. A call beyond them is examined again for its result.
const (
	cachedAnalysesMax   = 256
	cachedInputBytesMax = 16 << 10
)

// analysisCache keeps the guard's analysis of the latest allowed calls until their results are reported.
type analysisCache struct {
	mu      sync.Mutex
	entries []cachedAnalysis // oldest first
}

type cachedAnalysis struct {
	key    analysisKey
	traced *origin.Call
	isRead bool // see [policy.Ruling.MayChange]
}

// analysisKey has the input and the directory, because another hook or the call itself may change them.
type analysisKey struct {
	session, id, tool, dir string
	input                  string // in canonical form
}

func analysisKeyOf(call *policy.Call) analysisKey {
	input := call.Input.Canonical()
	return analysisKey{session: call.Session, id: call.ID, tool: call.Tool, dir: call.Dir, input: input}
}

// add caches the analysis of a call, unless its input is too large. If the cache is full, it evicts the oldest entry.
func (c *analysisCache) add(call *policy.Call, ruled *policy.Ruling) {
	if len(call.Input.Canonical()) > cachedInputBytesMax {
		return
	}
	added := cachedAnalysis{key: analysisKeyOf(call), traced: ruled.Traced, isRead: !ruled.MayChange(call)}

	c.mu.Lock()
	defer c.mu.Unlock()

	// Replace the analysis of an earlier attempt, because the files that the guard read may have changed.
	c.entries = slices.DeleteFunc(c.entries, func(known cachedAnalysis) bool { return known.key == added.key })
	if len(c.entries) == cachedAnalysesMax {
		c.entries = slices.Delete(c.entries, 0, 1)
	}
	c.entries = append(c.entries, added)
}

// take removes and returns the analysis of a call, or the zero value if there is none.
func (c *analysisCache) take(call *policy.Call) cachedAnalysis {
	key := analysisKeyOf(call)

	c.mu.Lock()
	defer c.mu.Unlock()

	at := slices.IndexFunc(c.entries, func(known cachedAnalysis) bool { return known.key == key })
	if at < 0 {
		return cachedAnalysis{}
	}

	found := c.entries[at]
	c.entries = slices.Delete(c.entries, at, at+1)
	return found
}
