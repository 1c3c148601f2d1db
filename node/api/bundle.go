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

// draftBundle is a bundle that does not have the approval and the result of its tool call yet.
type draftBundle struct {
	*certificate.Bundle
	size int64 // number of entries that its certificate covers
}

// addCallEvidence adds to a tool call's bundle its constitution, the entry that approved the call, and the one that
// reports the result. It omits what this node has pruned, which a verifier reports as not included. complete
// is false if the ledger has a result that the bundle's certificate does not cover yet.
func (s *Server) addCallEvidence(r *http.Request, state view, bundle draftBundle) (complete bool, _ error) {
	recorded, err := entry.Parse(bundle.Entry.Data)
	if err != nil {
		return false, err
	}

	if recorded.IsCall() {
		doc, err := state.DocumentAt(recorded.Index)
		if err != nil {
			return false, err
		}
		bundle.AddConstitution(recorded, doc)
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
		s.addStateIfLast(bundle, recorded.Outcome.Session) // the state proves that no result was reported
		return true, nil
	case errors.Is(err, merkle.ErrPruned):
		return true, nil
	case err != nil:
		return false, err
	case end.Index >= bundle.size:
		return false, nil
	}

	// Another agent of the session may have signed the result, so the sender's access must be checked again.
	if state.checkMayView(principalOf(r), end.Index) == nil {
		bundle.Result, err = state.includeUnlessPruned(end.Index, bundle.size)
	}
	return true, err
}

// addStateIfLast adds the proof of a session's state, if the bundle's entry is the session's last step under the
// bundle's certificate. It adds nothing for an expired session, or before the node's first certificate after its start,
// because the node cannot prove the state then.
func (s *Server) addStateIfLast(bundle draftBundle, session string) {
	state, err := s.backend.ProveSession(session)
	if err == nil && state.Checkpoint.Size == bundle.size && state.Index == bundle.Entry.Index {
		bundle.State = state
	}
}

// includeUnlessPruned returns an entry with its inclusion proof in the tree of the given size. It returns nil if the
// entry is neither in the store nor in the archive.
func (v view) includeUnlessPruned(index, size int64) (*certificate.Included, error) {
	included, err := v.IncludedEntry(index, size)
	if errors.Is(err, merkle.ErrPruned) {
		return nil, nil //nolint:nilnil // the part is optional
	}
	return &included, err
}

// getBundle handles GET /v1/proofs/{id}/bundle. It uses the latest certificate, because anyone with the active
// federation document can verify that one. A request that waits also waits until the certificate covers the result of
// its call, if the ledger has one.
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

// entryBundle returns the encoded bundle of an entry, and sets the size that w waits for. See
// [Server.addCallEvidence] for complete.
func (s *Server) entryBundle(
	r *http.Request, v view, w *waitSpec, index int64,
) (_ json.RawMessage, complete bool, _ error) {
	// Deny an unauthorized sender now, instead of after its wait.
	if w.finality != "" {
		if err := v.checkMayView(principalOf(r), index); err != nil {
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

// latestBundle returns the bundle of an entry under the region's latest certificate, or under the root's if w waits for
// a parent. It returns [errNotAttested] or [errNotAtRoot] if that certificate does not cover the entry yet.
func (v view) latestBundle(r *http.Request, w *waitSpec, index int64) (draftBundle, error) {
	if w.anchorStatus != nil {
		return v.rootBundle(r, w.anchorStatus, index)
	}

	unsigned, _, err := v.LatestCertificate()
	if err != nil || unsigned == nil || unsigned.Size <= index {
		return draftBundle{}, cmp.Or(err, errNotAttested)
	}
	return v.bundleUnderCheckpoint(r, unsigned, index)
}

// bundleUnderCheckpoint returns the bundle of an entry under the certificate of a checkpoint, if the sender may view
// the entry.
func (v view) bundleUnderCheckpoint(
	r *http.Request, unsigned *entry.UnsignedCheckpoint, index int64,
) (draftBundle, error) {
	if err := v.checkMayView(principalOf(r), index); err != nil {
		return draftBundle{}, err
	}

	// A verifier with the active federation document would reject a certificate under earlier keys.
	if doc, err := v.Document(); err != nil || unsigned.Document < doc.KeysSince() {
		return draftBundle{}, cmp.Or(err, errNotAttested)
	}

	b, err := v.View.Bundle(unsigned, index)
	return draftBundle{b, unsigned.Size}, err
}

// finishBundle calls [Server.addCallEvidence], and encodes the bundle.
func (s *Server) finishBundle(
	r *http.Request, v view, bundle draftBundle,
) (_ json.RawMessage, complete bool, err error) {
	if complete, err = s.addCallEvidence(r, v, bundle); err != nil {
		return nil, false, err
	}

	bundleJSON, err := bundle.Marshal()
	return bundleJSON, complete, err
}

// getSessionBundle handles GET /v1/sessions/{id}/bundle. It returns a bundle with the certified state of a session,
// which is never older than the session's last step at the time of the request. With wait=root in a child federation,
// it returns the bundle of that step; see [view.rootBundle].
func (s *Server) getSessionBundle(r *http.Request, params args) (*reply, error) {
	targetSize := int64(-1)
	lastIndex := int64(-1)
	return s.longPoll(r, params, func(state view, wait *waitSpec) (_ any, _ bool, err error) {
		session, err := state.Session(params[idParam])
		if errors.Is(err, fsm.ErrNotFound) {
			bundleJSON, err := s.expiredSessionBundle(r, state, wait, params[idParam])
			return bundleJSON, true, err
		}
		if err != nil {
			return nil, false, err
		}

		// Only the first poll sets the target. Otherwise a growing ledger would keep it ahead of the certificates.
		if targetSize < 0 {
			targetSize = state.size
			wait.size = targetSize
			lastIndex = session.Last.Index
		}
		if wait.anchorStatus != nil {
			bundle, err := state.rootBundle(r, wait.anchorStatus, lastIndex)
			if err != nil {
				return nil, false, err
			}

			s.addStateIfLast(bundle, params[idParam])
			bundleJSON, _, err := s.finishBundle(r, state, bundle)
			return bundleJSON, true, err
		}

		// An older certificate would prove an earlier step, or that the session does not exist.
		requiredSize := lastIndex + 1
		if wait.needsCertificate() {
			requiredSize = targetSize
		}
		if certified, err := state.CertifiedSize(); err != nil || certified < requiredSize {
			return nil, false, cmp.Or(err, errNotAttested)
		}

		bundleJSON, err := s.certifiedSessionBundle(r, params[idParam])
		return bundleJSON, true, err
	})
}

// certifiedSessionBundle returns the encoded bundle of a session's latest certified state.
func (s *Server) certifiedSessionBundle(r *http.Request, session string) (bundleJSON json.RawMessage, _ error) {
	proof, err := s.backend.ProveSession(session)
	if errors.Is(err, fsm.ErrNoCheckpoint) {
		err = &UnavailableError{
			Reason: "this node has not received a certificate since it started, so it cannot prove the session's " +
				"state: retry after the next certificate, or try another voter in the region",
			Err: err,
		}
	}
	if err != nil {
		return nil, err
	}

	// The session proof may be later than the caller's view, so open a new view, which has its certificate.
	err = withView(r.Context(), s.backend, Stale, func(v view) error {
		bundle, err := v.bundleUnderCheckpoint(r, &proof.Checkpoint, proof.Index)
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
