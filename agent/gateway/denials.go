package gateway

import (
	"crypto/sha256"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/agent/models/dialect"
)

// Most clients respond to a call of [dialect.DeniedTool] with an error, and the model goes on. The OpenAI Agents SDK
// raises an exception instead. So the gateway plays that part for it: the client never sees a denied call, and the
// model sees the call with the reason as its result.

const (
	roundsMax      = 8       // responses in a row that have only denied calls
	hiddenBytesMax = 8 << 20 // with more, the gateway forgets all; a model may then try a denied call again
)

// failsOnUnknownTools reports whether a client is the OpenAI Agents SDK. One that lies gets no denied call either way.
func failsOnUnknownTools(userAgent string) bool { return strings.HasPrefix(userAgent, "Agents/") }

// serveWithHiddenDenials responds to a request.
func (g *gateway) serveWithHiddenDenials(ex *exchange) {
	isTurn := ex.r.URL.Path == ex.api.Path()
	if !isTurn || !failsOnUnknownTools(ex.r.UserAgent()) || !ex.request.CanHideDenials() {
		g.tryTargets(ex)
		return
	}

	topic := ex.request.FirstMessageDigest()
	stored := ex.request.HasStoredHistory()
	ex.request = ex.request.WithEarlierDenials(func(id string) []dialect.Denial {
		earlier := g.hidden.get(ex.hiddenKey(id))
		if earlier.topic != topic && !stored {
			return nil
		}
		return earlier.denials
	})

	var withheld []dialect.Denial
	ex.request.HideDenials = func(denials []dialect.Denial, passed []string) {
		if len(passed) == 0 {
			withheld = append(withheld, denials...)
		} else {
			g.hidden.put(ex.hiddenKey(passed[0]), hiddenTurn{topic, slices.Concat(withheld, denials)})
		}
	}

	for range roundsMax {
		before := len(withheld)
		g.tryTargets(ex)
		if len(withheld) == before || ex.r.Context().Err() != nil {
			return
		}
		ex.request = ex.request.WithDenials(withheld[before:])
	}

	last := withheld[len(withheld)-1]
	dialect.WriteText(ex.w, ex.request,
		"bizra ended this turn because the model kept making calls that were denied. "+last.Reason)
}

// hiddenKey names a call that a client has received.
type hiddenKey struct{ agent, dir, call string }

func (x *exchange) hiddenKey(call string) hiddenKey {
	return hiddenKey{x.token.Agent, x.token.Dir, call}
}

// hiddenTurn has the calls that were denied during one request of a client.
type hiddenTurn struct {
	topic   [sha256.Size]byte
	denials []dialect.Denial
}

// hiddenCalls has the denied calls that are missing in the clients' histories. It is safe for concurrent use.
type hiddenCalls struct {
	mu    sync.Mutex
	turns map[hiddenKey]hiddenTurn
	bytes int
}

func (h *hiddenCalls) get(key hiddenKey) hiddenTurn {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.turns[key]
}

func (h *hiddenCalls) put(key hiddenKey, turn hiddenTurn) {
	size := len(key.call)
	for _, denial := range turn.denials {
		size += len(denial.ID) + len(denial.Reason)
	}
	if len(turn.denials) == 0 || size > hiddenBytesMax {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.turns == nil || h.bytes+size > hiddenBytesMax {
		h.turns = map[hiddenKey]hiddenTurn{}
		h.bytes = 0
	}
	h.turns[key] = turn
	h.bytes += size
}
