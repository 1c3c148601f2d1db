package api

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
)

// draftBundle is a bundle that does not have the approval and the result of its entry yet.
type draftBundle struct {
	*certificate.Bundle
	size int64 // number of entries that its certificate covers
}

// addApprovalAndResult adds the approval and the result of a bundle's entry. It leaves out what this node has pruned,
// and a verifier then says so. complete is false if the ledger has a result that only a later certificate will cover.
func (s *Server) addApprovalAndResult(r *http.Request, v view, bundle draftBundle) (complete bool, _ error) {
	recorded, err := entry.Parse(bundle.Entry.Data)
	if err != nil {
		return false, err
	}

	// The agent that used an approval may see it, although another key has signed it.
	if grant := recorded.Grant(); grant != 0 {
		if bundle.Approval, err = v.includeUnlessPruned(grant, bundle.size); err != nil {
			return false, err
		}
	}
	if !recorded.AwaitsResult() || bundle.State != nil {
		return true, nil
	}

	end, err := v.EndOf(recorded)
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
	if v.checkMayView(principalOf(r), end.Index) == nil {
		bundle.Result, err = v.includeUnlessPruned(end.Index, bundle.size)
	}
	return true, err
}

// addStateIfLast adds a session's state if the bundle's entry is its last step under the bundle's certificate. A node
// cannot prove that for an expired session, or before the first certificate after its start.
func (s *Server) addStateIfLast(bundle draftBundle, session string) {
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

// getBundle uses the newest certificate, because anyone with the document in force can verify it. A request that
// waits also waits until the certificate covers the result of its call, if the ledger has one.
func (s *Server) getBundle(
	r *http.Request, a args,
) (*reply, error) {
	return s.longPoll(r, a, func(v view, w *waitSpec) (any, bool, error) {
		e, err := v.proofEntry(a)
		if err != nil {
			return nil, false, err
		}

		bundleJSON, complete, err := s.entryBundle(r, v, w, e.Index)
		if err == nil && !complete {
			w.size = v.size // the result is in a later entry
		}
		return bundleJSON, complete || !w.needsCertificate(), err
	})
}

// entryBundle returns the bundle of an entry under the newest certificate, or under the root's. complete is that of
// [Server.addApprovalAndResult].
func (s *Server) entryBundle(
	r *http.Request, v view, w *waitSpec, index int64,
) (_ json.RawMessage, complete bool, _ error) {
	if w.finality != "" {
		if err := v.checkMayView(principalOf(r), index); err != nil { // do not wait in vain
			return nil, false, err
		}
	}

	w.size = index + 1
	bundle, err := v.latestBundle(r, w, index)
	if err != nil {
		return nil, false, err
	}
	return s.finishBundle(r, v, bundle)
}

func (v view) latestBundle(r *http.Request, w *waitSpec, index int64) (draftBundle, error) {
	if w.anchorStatus != nil {
		return v.rootBundle(r, w.anchorStatus, index)
	}

	seal, _, err := v.LatestCertificate()
	if err != nil || seal == nil || seal.Size <= index {
		return draftBundle{}, cmp.Or(err, errNotAttested)
	}
	return v.bundleUnderSeal(r, seal, index)
}

// bundleUnderSeal returns the bundle of an entry under the certificate of a seal.
func (v view) bundleUnderSeal(r *http.Request, seal *entry.Seal, index int64) (draftBundle, error) {
	if err := v.checkMayView(principalOf(r), index); err != nil {
		return draftBundle{}, err
	}

	// A verifier with the document in force would refuse it.
	if doc, err := v.Document(); err != nil || seal.Document < doc.Version {
		return draftBundle{}, cmp.Or(err, errNotAttested)
	}

	b, err := v.View.Bundle(seal, index)
	return draftBundle{b, seal.Size}, err
}

// finishBundle is [Server.addApprovalAndResult], and encodes the bundle.
func (s *Server) finishBundle(
	r *http.Request, v view, bundle draftBundle,
) (_ json.RawMessage, complete bool, err error) {
	if complete, err = s.addApprovalAndResult(r, v, bundle); err != nil {
		return nil, false, err
	}

	bundleJSON, err := bundle.Marshal()
	return bundleJSON, complete, err
}

// getSessionBundle returns the certified state of a session. A request that waits gets the state of this moment or a
// later one. With wait=root below a parent, it gets the last entry of this moment: see [view.rootBundle].
//
// Only the first look sets the goal. Otherwise a growing ledger would keep it ahead of the certificates.
func (s *Server) getSessionBundle(r *http.Request, params args) (*reply, error) {
	targetSize := int64(-1)
	lastIndex := int64(-1)
	return s.longPoll(r, params, func(v view, wait *waitSpec) (_ any, _ bool, err error) {
		session, err := v.Session(params[idParam])
		if errors.Is(err, fsm.ErrNotFound) {
			bundleJSON, err := s.expiredSessionBundle(r, v, wait, params[idParam])
			return bundleJSON, true, err
		}
		if err != nil {
			return nil, false, err
		}
		if targetSize < 0 {
			targetSize = v.size
			wait.size = targetSize
			lastIndex = session.Last.Index
		}
		if wait.anchorStatus != nil {
			bundle, err := v.rootBundle(r, wait.anchorStatus, lastIndex)
			if err != nil {
				return nil, false, err
			}

			s.addStateIfLast(bundle, params[idParam])
			bundleJSON, _, err := s.finishBundle(r, v, bundle)
			return bundleJSON, true, err
		}

		certified, err := v.CertifiedSize()
		tooFew := wait.needsCertificate() && certified < targetSize
		if err != nil || certified == 0 || tooFew {
			return nil, false, cmp.Or(err, errNotAttested)
		}

		bundleJSON, err := s.certifiedSessionBundle(r, params[idParam])
		return bundleJSON, true, err
	})
}

// certifiedSessionBundle returns the bundle of a session's newest certified state.
func (s *Server) certifiedSessionBundle(r *http.Request, session string) (bundleJSON json.RawMessage, _ error) {
	proof, err := s.backend.ProveSession(session)
	if errors.Is(err, fsm.ErrNoSeal) {
		err = &UnavailableError{
			Reason: "this node has not received a certificate since it started, so it cannot prove the session's " +
				"state: retry after the next certificate, or try another voter in the region",
			Err: err,
		}
	}
	if err != nil {
		return nil, err
	}

	// The proof may be newer than the caller's view. A new view has its certificate.
	err = withView(r.Context(), s.backend, Stale, func(v view) error {
		bundle, err := v.bundleUnderSeal(r, &proof.Seal, proof.Index)
		if err != nil {
			return err
		}

		bundle.State = proof
		bundleJSON, _, err = s.finishBundle(r, v, bundle)
		return err
	})
	return bundleJSON, err
}

// expiredSessionBundle returns the bundle of the last entry of a session that is no longer in the state.
func (s *Server) expiredSessionBundle(r *http.Request, v view, w *waitSpec, session string) (json.RawMessage, error) {
	last, err := v.LastEntryOf(session)
	if err != nil {
		return nil, v.explainNotFound(err)
	}

	bundleJSON, _, err := s.entryBundle(r, v, w, last)
	return bundleJSON, err
}
