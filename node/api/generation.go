package api

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// A recovery may drop the last entries of a ledger, and starts a new generation; see [documents.Generations]. A
// position in the ledger is therefore valid in only one generation. Each response from the ledger names its
// generation, and each route that takes a position takes the generation too.

const generationSyntax = `(0|[1-9][0-9]{0,17}-[0-9]{1,18})`

var (
	generationPattern = regexp.MustCompile(`^` + generationSyntax + `$`)
	eventIDPattern    = regexp.MustCompile(`^[0-9]{1,18}(@` + generationSyntax + `)?$`)
)

// requestGenerationKey is the context key for the generation that a request names.
type requestGenerationKey struct{}

// withGeneration adds the generation parameter to a route that takes a position in the ledger, and passes its value to
// [view.checkGeneration] through the context. It returns other routes unchanged.
func (rt route) withGeneration() route {
	isPaginated := slices.ContainsFunc(rt.params, func(p param) bool {
		return p.name == afterParam || p.name == beforeParam || p.name == fromParam
	})
	namesPosition := rt.path == "/v1/calls/{id}" || rt.path == "/v1/entries/{id}"
	takesPosition := isPaginated || namesPosition || strings.HasPrefix(rt.path, "/tile/")

	// The cursor of /v1/patterns is an offset in a list, not a position in the ledger.
	if rt.path == "/v1/patterns" || !takesPosition {
		return rt
	}

	rt.params = append(slices.Clip(rt.params), withPattern(param{
		in:          inQuery,
		name:        wire.GenerationParam,
		description: "The `X-Bizra-Generation` header of the response that this request's position came from",
	}, generationPattern, "a value of the header "+wire.HeaderGeneration))
	if rt.serve != nil { // an event stream sends a "restored" event instead of status 412
		return rt
	}

	handle := rt.handle
	rt.handle = func(r *http.Request, a args) (*reply, error) {
		return handle(r.WithContext(context.WithValue(r.Context(), requestGenerationKey{}, a[wire.GenerationParam])), a)
	}
	return rt.withErrors(http.StatusPreconditionFailed)
}

// restoredSince tells a client that has read a given generation where the current ledger diverges from it. It returns
// nil if the generation is the current one, or "". It fails if this node does not know the generation.
func (v view) restoredSince(generation string) (*wire.Restored, error) {
	if generation == "" || generation == v.generations.ID() {
		return nil, nil
	}
	shared, ok := v.generations.Shared(generation)
	if !ok {
		return nil, &UnavailableError{
			Reason: "This node does not have generation " + generation +
				" of the ledger: either it is behind, or the region was restored without it. Try another node",
		}
	}
	return &wire.Restored{Generation: v.generations.ID(), Continues: shared}, nil
}

// checkGeneration returns status 412 if the request's position is from an earlier generation of the ledger.
func (v view) checkGeneration(ctx context.Context) error {
	generation, _ := ctx.Value(requestGenerationKey{}).(string)
	restored, err := v.restoredSince(generation)
	if restored == nil {
		return err
	}
	f := failf(http.StatusPreconditionFailed, "The position in this request is out of date: %v.", restored)
	f.Restored = restored
	return f
}
