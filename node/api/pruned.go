package api

import (
	"errors"
	"net/http"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/merkle"
)

// explainPruned replaces an error that matches [merkle.ErrPruned] by the answer for the client.
func (v view) explainPruned(err error) error {
	if _, explained := errors.AsType[*failure](err); explained || !errors.Is(err, merkle.ErrPruned) {
		return err
	}

	first := v.first
	if pruned, ok := errors.AsType[*ledger.PrunedError](err); ok {
		first = pruned.First

		// Clients take 410 as final, but an archive can be mounted again or repaired.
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

// explainNotFound adds to a search that found nothing how far back the node has looked.
func (v view) explainNotFound(err error) error {
	if v.first == 0 || !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	f := failf(http.StatusNotFound,
		"Not found in entry %d or later, and this node has pruned the earlier entries. If it is older, use "+
			"`bizra bundle INDEX` with the index in its receipt, or search the region's archive with "+
			"`bizra bundle --backup DIR`.", v.first)
	f.FirstEntry = v.first
	return errors.Join(f, err) // a request that waits must still see the cause
}

// explainMissingSession says that a session which was not found has expired, or may have.
func (v view) explainMissingSession(id string, err error) error {
	if !errors.Is(err, fsm.ErrNotFound) {
		return err
	}

	last, err := v.LastEntryOf(id)
	if err != nil {
		return v.explainNotFound(err)
	}

	// The status is that of an unknown session, because the id is free again.
	return failf(http.StatusNotFound,
		"This session expired after being inactive for limits.history_days. Its last step is entry %d. "+
			"List its entries with /v1/entries?session=ID, or prove the last one with `bizra bundle "+
			"--session ID`.", last)
}
