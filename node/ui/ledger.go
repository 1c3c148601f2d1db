package ui

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/sdk/wire"
)

const signersNamedMax = 8 // regions of a certificate

type gateCount struct {
	wire.Gate
	choice
}

// showLedger is the log with the filter for all entries. It shows those that match the request's other filters.
func (h *Handler) showLedger(req *request) (*content, error) {
	filters, err := newFilter(req.URL.Query(), req.now, "since", "until", "outcome", "gate", "agent", "action",
		"session", "text")
	if err != nil {
		return nil, err
	}

	page := &callsPage{
		logPage: newLogPage("/ledger", filters, "gate", "session", "until"),
		Command: strings.TrimSpace("bizra ledger watch " + req.logFlags),
	}
	shown := &content{page: "calls", title: "Ledger", data: page}
	if id := req.PathValue("id"); id != "" {
		if page.Panel, err = h.entryPanel(req, id, filters); err != nil {
			return nil, err
		}
		shown.title = "Entry " + formatNumber(*page.Panel.Entry)
	}

	get := filters.values.Get
	list, err := h.cfg.Region.Entries(req.Context(), wire.EntryQuery{
		Since:   filters.query.Since,
		Until:   filters.query.Until,
		Before:  filters.query.Before,
		Outcome: get("outcome"),
		Gate:    wire.Gate(get("gate")),
		Agent:   get("agent"),
		Action:  get("action"),
		Session: get("session"),
		Search:  strings.ReplaceAll(get("text"), ",", ""),
		Limit:   rowsMax,
	}, req.token)
	if err := cmp.Or(err, req.state.err); err != nil {
		return nil, err
	}

	shown.isEmpty = len(list.Entries) == 0
	agents := map[string]int64{}
	actions := map[string]int64{}
	for i := range list.Entries {
		entry := &list.Entries[i]
		page.add(req.entryRow(entry, filters))
		page.Closed = page.Closed || (entry.Receipt != nil && entry.Sent == nil)
		agents[entry.AgentID]++
		actions[entry.Action]++
	}

	if list.Next != 0 {
		page.Older = filters.urlWith(page.Path, "before", strconv.FormatInt(list.Next, 10))
	}

	page.Facets = []facet{
		filters.scopeFacet(page.Path),
		filters.periodFacet(page.Path),
		filters.facet(page.Path, "outcome", "Outcome", choice{Text: "Any outcome"},
			choice{Text: "Accepted", Link: wire.OutcomeAccepted},
			choice{Text: "Denied or held", Link: wire.OutcomeDenied}),
		filters.facet(page.Path, "agent", "Agent", choicesOf("Any agent", agents)...),
		filters.facet(page.Path, "action", "Action", choicesOf("Any action", actions)...),
	}

	return shown, h.countProofs(req, filters, page)
}

// choicesOf offers the most frequent values, sorted by name so that they stay in place while new rows arrive.
func choicesOf(all string, counts map[string]int64) []choice {
	delete(counts, "")
	list := []choice{{Text: all}}
	for _, v := range slices.Sorted(slices.Values(sortByCount(counts)[:min(len(counts), choicesMax)])) {
		list = append(list, choice{Text: v, Link: v})
	}
	return list
}

// countExactly returns the counts of the filter's period. The node counts whole slots, so it returns nil if a slot that
// the period cuts has a proof.
func (h *Handler) countExactly(req *request, filters *filter) (*wire.GateCounts, error) {
	since, until := filters.period(req.now)
	for _, edge := range []time.Time{since, filters.query.Until} {
		if start := edge.Truncate(slotOfBar); !start.Equal(edge) {
			cut, err := h.cfg.Region.GateCounts(req.Context(), start, edge, slotOfBar)
			if err != nil || len(cut.Counts) > 0 {
				return nil, err
			}
		}
	}
	return h.cfg.Region.GateCounts(req.Context(), since, until, stepOf(until.Sub(since)))
}

// countProofs adds the numbers of the headline and of the gates.
func (h *Handler) countProofs(req *request, filters *filter, page *callsPage) error {
	period := periodOf(filters.values.Get("since"))
	if text := filters.values.Get("until"); text != "" {
		period += " until " + text
	}

	counts, err := h.countExactly(req, filters)
	if err != nil {
		return err
	}
	if counts == nil {
		page.Say = &summary{Lead: "Showing the proofs that region " + req.state.Region + " recorded " + period + "."}
		return nil
	}

	var proofs int64
	refused := map[wire.Gate]int64{}
	for _, c := range counts.Counts {
		proofs += c.Proofs
		refused[c.Gate] += c.Proofs
	}

	// Accepted proofs are counted under the empty gate.
	denied := proofs - refused[""]
	for code, n := range counts.Unrecorded {
		if code == "REJECT_STATE_MISMATCH" {
			page.MissedTips = n
		} else {
			refused[wire.GateProof] += n
		}
	}

	only := filter{values: url.Values{"since": {cmp.Or(filters.values.Get("since"), "today")}}}
	if text := filters.values.Get("until"); text != "" {
		only.values.Set("until", text)
	}

	// The gates of a tool call are always listed, and the others only if they have denied something.
	gates := wire.Gates()
	for i, g := range gates {
		if i <= slices.Index(gates, wire.GateLicense) || refused[g] > 0 {
			page.Gates = append(page.Gates, gateCount{
				g,
				choice{
					Count: refused[g],
					Link:  only.urlWith(page.Path, "gate", string(g)),
					On:    string(g) == filters.values.Get("gate"),
				},
			})
		}
	}

	page.Say = &summary{Lead: fmt.Sprintf("Region %s recorded %s %s.",
		req.state.Region, formatCount(proofs, "proof", "proofs"), period)}
	if denied > 0 {
		page.Say.Parts = []part{{
			Text:  formatCount(denied, "was", "were") + " denied or held",
			Class: "stop",
			Link:  only.urlWith(page.Path, "outcome", wire.OutcomeDenied),
			After: ".",
		}}
	}

	// The node may lack entries, so its counts say nothing about the region.
	if req.isStale() {
		page.Say = &summary{Lead: "Showing this node’s copy of the ledger for region " + req.state.Region + "."}
	}
	return nil
}

// certificate is a quorum's signature of the ledger up to an entry.
type certificate struct {
	Signers []string // regions
}

// Names returns the signers after a colon, or "" if they are too many.
func (c *certificate) Names() string {
	if len(c.Signers) > signersNamedMax {
		return ""
	}
	return ": " + strings.Join(c.Signers, ", ")
}

// certificateOf returns the first certificate that covers an entry, or nil if the node has none or does not respond.
func (h *Handler) certificateOf(q *request, entry int64) *certificate {
	page, err := h.cfg.Region.Certificates(q.Context(), entry, 1)
	if err != nil || len(page.Certificates) == 0 {
		return nil
	}
	return &certificate{Signers: checkpoint.Signers(page.Certificates[0].Note)}
}
