package api

import (
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// draft is a bundle that does not have the approval and the result of its entry yet.
type draft struct {
	*certificate.Bundle
	size int64 // number of entries that its certificate covers
}

// addCall adds the approval and the result of a bundle's entry. It leaves out what this node has pruned, and a verifier
// then says so. complete is false if the ledger has a result that only a later certificate will cover.
func (s *Server) addCall(r *http.Request, state view, bundle draft) (complete bool, _ error) {
	recorded, err := entry.Parse(bundle.Entry.Data)
	if err != nil {
		return false, err
	}

	// The agent that used an approval may see it, although another key has signed it.
	if grant := recorded.Grant(); grant != 0 {
		if bundle.Approval, err = state.includeUnlessPruned(grant, bundle.size); err != nil {
			return false, err
		}
	}
	if !recorded.AwaitsResult() || bundle.State != nil {
		return true, nil
	}

	end, err := state.EndOf(recorded)
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		s.addStateIfLast(bundle, recorded.Outcome.Session) // it shows that no step has followed
		return true, nil
	case errors.Is(err, merkle.ErrPruned):
		return true, nil
	case err != nil:
		return false, err
	case end.Index >= bundle.size:
		return false, nil
	}

	// Another agent of the session may have signed the result.
	if state.mayShow(principalOf(r), end.Index) == nil {
		bundle.Result, err = state.includeUnlessPruned(end.Index, bundle.size)
	}
	return true, err
}

// addStateIfLast adds a session's state if the bundle's entry is its last step under the bundle's certificate. A node
// cannot prove that for an expired session, or before the first certificate after its start.
func (s *Server) addStateIfLast(bundle draft, session string) {
	state, err := s.backend.ProveSession(session)
	if err == nil && state.Seal.Size == bundle.size && state.Index == bundle.Entry.Index {
		bundle.State = state
	}
}

// includeUnlessPruned returns nil for an entry that is neither in the store nor in the archive.
func (v view) includeUnlessPruned(index, size int64) (*certificate.Included, error) {
	included, err := v.Include(index, size)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, nil //nolint:nilnil // the part is optional
	}
	return &included, err
}
