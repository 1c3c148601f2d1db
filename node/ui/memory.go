package ui

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const memoryRows = 50

// Memories reads and erases memories with the keys of this machine.
type Memories interface {
	Search(ctx context.Context, q wire.MemoryQuery) ([]wire.Memory, error)
	History(ctx context.Context, id string) (*wire.MemoryHistory, error)
	Forget(ctx context.Context, id string) error
}

type memoryPage struct {
	*request
	Search, Flags string
	Found         []wire.Memory
	After         int64 // index of the last memory of the page before, or 0
	Chosen        *wire.MemoryHistory
	Local         bool   // the page can forget
	Confirm       bool   // the person has asked to forget Chosen
	Fault         string // why that failed
	Degraded      string // see [wire.MemoryList]
}

func (h *Handler) showMemory(q *request) (_ *content, err error) {
	// The words come only from the body, because logs keep addresses. A node passes the body on with a GET, whose form
	// ParseForm ignores.
	body, _ := io.ReadAll(io.LimitReader(q.Body, bodyBytesMax)) // a part of the words is a search too
	form, _ := url.ParseQuery(string(body))
	p := &memoryPage{
		request: q,
		Search:  form.Get("text"),
		Flags:   q.logFlags,
		Local:   h.cfg.Memories != nil,
		Confirm: q.URL.Query().Get("step") == "forget",
	}

	p.After, _ = strconv.ParseInt(q.URL.Query().Get("after"), 10, 64) // anything else shows the first page

	ctx := client.OnDegradedSearch(q.Context(), func(reason string) { p.Degraded = reason })
	region := h.cfg.Region.WithToken(q.token)
	query := wire.MemoryQuery{Query: p.Search, Limit: memoryRows, After: max(p.After, 0)}
	id := q.PathValue("id")
	if p.Local {
		p.Found, err = h.cfg.Memories.Search(ctx, query)
		if err == nil && id != "" {
			p.Chosen, err = h.cfg.Memories.History(ctx, id)
		}
	} else if p.Found, err = region.Recall(ctx, query, nil); err == nil && id != "" {
		p.Chosen, err = region.Memory(ctx, id, nil)
	}

	return &content{page: "memory", title: "Memory", data: p}, err
}

func (h *Handler) handleForget(w http.ResponseWriter, r *http.Request) {
	if h.cfg.Memories == nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, errNoPage })
		return
	}

	fault := h.cfg.Memories.Forget(r.Context(), r.PathValue("id"))
	if fault == nil {
		http.Redirect(w, r, "/memory/"+url.PathEscape(r.PathValue("id")), http.StatusSeeOther)
		return
	}
	h.serve(w, r, func(q *request) (*content, error) {
		c, err := h.showMemory(q)
		if p, ok := c.data.(*memoryPage); ok {
			c.status = http.StatusUnprocessableEntity
			p.Fault = format.Capitalize(reasonOf(fault))
		}
		return c, err
	})
}

// Older returns the parameter after for the next page of a listing, or 0.
func (p *memoryPage) Older() int64 {
	if p.Search != "" || len(p.Found) < memoryRows {
		return 0
	}
	return p.Found[memoryRows-1].Index
}

// When formats a time of a memory.
func (p *memoryPage) When(t fmt.Stringer) string { return p.formatTime(t.String()) }

// Expired reports whether the chosen memory has expired.
func (p *memoryPage) Expired() bool {
	return p.Chosen.Until != 0 && p.Chosen.Until.Time().Before(p.now)
}
