package api

import (
	"net/http"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
)

const erasuresPageMax = 32 // an order can have 256 digests

// listErasures handles GET /v1/erasures. The state keeps their entries, so a pruned node and a read replica have all.
func (s *Server) listErasures(v view, a args) (page wire.ErasureOrders, err error) {
	document, err := v.Document()
	if err != nil {
		return page, err
	}

	page = wire.ErasureOrders{Orders: []wire.ErasureOrder{}, Document: document.Version}
	if s.cfg.KeepDays != nil {
		page.KeepDays = s.cfg.KeepDays()
	}

	add := func(e *entry.Entry) error {
		if e.Accepted(action.AttachmentErase) { // not a forgotten memory, or a key of the limits
			page.Orders = append(page.Orders, wire.ErasureOrder{Index: e.Index, Envelope: e.Envelope.Canonical()})
		}
		return nil
	}

	erasures, err := v.Memories().Erasures(a.number(fromParam, 0))
	for i := 0; i < len(erasures) && err == nil && !page.More; i++ {
		err = v.PermanentEntriesBetween(erasures[i].Index, erasures[i].Index+1, add)
		page.More = len(page.Orders) == erasuresPageMax
	}
	return page, err
}

// listConversationEntries handles GET /v1/attachments/entries.
func (s *Server) listConversationEntries(r *http.Request, a args) (*reply, error) {
	name := a["conversation"]
	if name == "" {
		return nil, failf(http.StatusBadRequest, "The parameter conversation is required.")
	}
	if s.cfg.FindAttachments == nil {
		return nil, failf(http.StatusNotFound, "This node cannot search its attachments.")
	}

	return s.withBulkReadSlot(r, a.consistency(), func(view) (*reply, error) {
		entries, err := s.cfg.FindAttachments(r.Context(), calls.NamesConversation(name))
		return jsonReply(wire.ConversationEntries{Entries: append([]int64{}, entries...)}, err)
	})
}
