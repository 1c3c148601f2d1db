package api

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/bizra/bizra/sdk/wire"
)

// A position in the ledger is only valid in one generation: see [documents.Generations]. Each answer from the ledger
// names its generation, and each route that takes a position takes the generation too.

const generationSyntax = `(0|[1-9][0-9]{0,17}-[0-9]{1,18})`

var (
	generationPattern = regexp.MustCompile(`^` + generationSyntax + `$`)
	eventIDPattern    = regexp.MustCompile(`^[0-9]{1,18}(@` + generationSyntax + `)?$`)
)

// requestGenerationKey is the key of a context value: the generation that the request names.
type requestGenerationKey struct{}

// withGeneration adds the parameter for the generation to a route that takes a position in the ledger.
func (rt route) withGeneration() route {
	isPaginated := slices.ContainsFunc(rt.params, func(p param) bool {
		return p.name == afterParam || p.name == beforeParam || p.name == fromParam
	})
	namesPosition := rt.path == "/v1/calls/{id}" || rt.path == "/v1/entries/{id}"
	takesPosition := isPaginated || namesPosition || strings.HasPrefix(rt.path, "/tile/")
	if rt.path == "/v1/patterns" || !takesPosition {
		return rt
	}

	rt.params = append(slices.Clip(rt.params), withPattern(param{
		in:          inQuery,
		name:        wire.GenerationParam,
		description: "The `X-Bizra-Generation` header of the response that this request's position came from",
	}, generationPattern, "a value of the header "+wire.HeaderGeneration))
	if rt.serve != nil { // a stream sends an event instead
		return rt
	}

	handle := rt.handle
	rt.handle = func(r *http.Request, a args) (*reply, error) {
		return handle(r.WithContext(context.WithValue(r.Context(), requestGenerationKey{}, a[wire.GenerationParam])), a)
	}
	return rt.withErrors(http.StatusPreconditionFailed)
}

// restoredSince returns where the ledger continues for a reader of a generation. It returns nil if that is the present
// one, or "".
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

// checkGeneration refuses a request whose position is from another generation.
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
