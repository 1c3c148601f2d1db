package api

import (
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/merkle"
)

// explainPruned turns an error that matches [merkle.ErrPruned] into status 410, or 503 if the archive cannot be read.
// It returns other errors unchanged.
func (v view) explainPruned(err error) error {
	if _, explained := errors.AsType[*failure](err); explained || !errors.Is(err, merkle.ErrPruned) {
		return err
	}

	first := v.first
	if pruned, ok := errors.AsType[*ledger.PrunedError](err); ok {
		first = pruned.First

		// Clients treat 410 as final, but an archive can be mounted again or repaired.
		if pruned.Archive != nil {
			f := failf(http.StatusServiceUnavailable,
				"This node has pruned the entries before %d and cannot read this one from its archive. Try another "+
					"node, or have an operator check the archive with `bizra ledger audit --backup DIR`.", first)
			f.FirstEntry = first
			f.cause = err
			return f
		}
	}

	f := failf(http.StatusGone,
		"This node has pruned the entries before %d. They are in the region's archive, if there is one. "+
			"Query a node that "+
			"runs with --archive DIR or retains all entries, or read the archive directly with --backup DIR, as in "+
			"`bizra bundle INDEX --backup DIR`.", first)
	f.FirstEntry = first
	return f
}

// explainNotFound adds to [fsm.ErrNotFound] that the node has pruned its earlier entries, if it has. It returns other
// errors unchanged.
func (v view) explainNotFound(err error) error {
	if v.first == 0 || !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	f := failf(http.StatusNotFound,
		"Not found in entry %d or later, and this node has pruned the earlier entries. If it is older, use "+
			"`bizra bundle INDEX` with the index in its receipt, or search the region's archive with "+
			"`bizra bundle DIGEST --backup DIR`.", v.first)
	f.FirstEntry = v.first
	return errors.Join(f, err) // a long poll must still match fsm.ErrNotFound
}

// explainMissingSession turns [fsm.ErrNotFound] for a session into a failure that says whether it has expired, or may
// have been pruned. It returns other errors unchanged.
func (v view) explainMissingSession(id string, err error) error {
	if !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	last, err := v.LastEntryOf(id)
	if err != nil {
		return v.explainNotFound(err)
	}

	// The status is 404, as for an unknown session, because the ID can be used again.
	return failf(http.StatusNotFound,
		"This session expired after being inactive for limits.history_days. Its last step is entry %d. "+
			"List its entries with /v1/entries?session=ID, or prove the last one with `bizra bundle "+
			"--session %s`.", last, format.Shell(id))
}
