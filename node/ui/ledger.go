package ui

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	signersNamedMax = 8 // regions in the row of a certificate
	sealRowsMin     = 5 // entries between two rows of certificates; a quiet region has a certificate for each entry
)

// ledgerPage lists the entries. If the address names one, the page shows it beside the list.
type ledgerPage struct {
	logPage
	Region, Period string
	Proofs, Denied int64 // in the period
	MissedTips     int64 // steps that built on an old head; they make no entry
	DeniedLink     string
	Alone          bool  // no other region attests the entries
	Stale          bool  // the node may lack entries, so its counts say nothing about the region
	Open           int64 // entries without a certificate
	Gates          []gateCount
	Rows           []entryRow
	Closed         bool   // the user may not read what agents sent
	Flags          string // that name the node in a command
	Entry          *entryDetail
	Call           *callDetail // that the entry belongs to, if the user may read it
}

type gateCount struct {
	wire.Gate
	choice
}

type entryRow struct {
	*wire.Entry
	Clock, Link string
	Chosen      bool
	Seal        *certificate // that ends with this entry
}

// Verdict returns the word for an entry that was not denied. The rules do not judge a transition that is not a call.
func (r entryRow) Verdict() string {
	if r.Receipt == nil || (r.To != "" && r.To != "computing") {
		return "Recorded"
	}
	return "Accepted"
}

// Why returns the second line of a refused entry.
func (r entryRow) Why() string {
	if wire.DeniedByRule(r.Receipt) {
		return "Rule " + r.Receipt.Ruling.Rule + ": " + describe.RuleReason(r.Receipt.Ruling)
	}
	return describe.Reason(r.Gate, r.Receipt.Message)
}

// Purpose returns the description of the row's call.
func (r entryRow) Purpose() string { return purposeOf(r.Entry) }

// purposeOf returns the description of a call, or "" if the user or this node cannot read it.
func purposeOf(e *wire.Entry) string {
	if e.Sent == nil || strings.HasPrefix(e.Sent.Description, "sha256:") {
		return ""
	}
	return e.Sent.Description
}

// Verb says that the agent did something, or only wanted to.
func (r entryRow) Verb() string {
	if r.Gate != "" {
		return "wanted to " + r.Words().Do
	}
	return r.Words().Did
}

// Words returns the words for the entry's action. A newer node may list an action that this program does not know.
func (r entryRow) Words() action.Words {
	info := action.Of(r.Action)
	if info.Name == "" {
		return action.Words{Do: "send", Did: "sent", Object: r.Action}
	}
	return info.Words
}

// ledger shows the entries that match the request's filters, and the details of one if the path names it.
func (h *Handler) ledger(req *request) (*content, error) {
	filters, err := newFilter(req.URL.Query(), req.now, "since", "until", "outcome", "gate", "agent", "action",
		"session", "text")
	if err != nil {
		return nil, err
	}
	if filters.values.Has("text") {
		// The search takes only whole words.
		filters.values.Set("text", filters.words())
	}

	page := &ledgerPage{logPage: newLogPage("/ledger", filters, "gate", "session", "until"), Flags: req.logFlags}
	shown := &content{page: "ledger", title: "Ledger", data: page}
	if id := req.PathValue("id"); id != "" {
		if page.Entry, err = h.entry(req, id, filters); err != nil {
			return nil, err
		}
		page.Call = h.callOf(req, page.Entry)
		shown.title = "Entry " + number(page.Entry.Index)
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
		r := req.entryRow(&list.Entries[i], filters)
		r.Chosen = page.Entry != nil && page.Entry.Index == r.Index
		page.Rows = append(page.Rows, r)
		withheld := r.Receipt != nil && r.Sent == nil
		page.Closed = page.Closed || withheld
		agents[r.AgentID]++
		actions[r.Action]++
	}

	if list.Next != 0 {
		page.Older = filters.with(page.Path, "before", strconv.FormatInt(list.Next, 10))
	}

	page.Facets = []facet{
		filters.scope(page.Path),
		filters.periods(page.Path),
		filters.facet(page.Path, "outcome", "Outcome", choice{Text: "Any outcome"},
			choice{Text: "Accepted", Link: wire.OutcomeAccepted},
			choice{Text: "Denied", Link: wire.OutcomeDenied}),
		filters.facet(page.Path, "agent", "Agent", choicesOf("Any agent", agents)...),
		filters.facet(page.Path, "action", "Action", choicesOf("Any action", actions)...),
	}

	if len(page.Rows) > 0 && !filters.selective() {
		h.addSeals(req, page.Rows)
	}
	return shown, h.countProofs(req, filters, page)
}

func (q *request) entryRow(e *wire.Entry, f *filter) entryRow {
	// The list stays on its page.
	link := f.with("/ledger/"+strconv.FormatInt(e.Index, 10), "before", q.URL.Query().Get("before"))
	return entryRow{Entry: e, Clock: q.clock(e.RecordedAt().String()), Link: link}
}

// choicesOf offers the most frequent values, sorted by name so that they stay in place while new rows arrive.
func choicesOf(all string, counts map[string]int64) []choice {
	delete(counts, "")
	list := []choice{{Text: all}}
	for _, v := range slices.Sorted(slices.Values(byCount(counts)[:min(len(counts), choicesMax)])) {
		list = append(list, choice{Text: v, Link: v})
	}
	return list
}

// countProofs adds the numbers of the headline and of the gates.
func (h *Handler) countProofs(req *request, filters *filter, page *ledgerPage) error {
	since, until := filters.period(req.now)
	counts, err := h.cfg.Region.GateCounts(req.Context(), since, until, stepOf(until.Sub(since)))
	if err != nil {
		return err
	}

	refused := map[wire.Gate]int64{}
	for _, c := range counts.Counts {
		page.Proofs += c.Proofs
		refused[c.Gate] += c.Proofs
	}

	// Accepted proofs are counted under the empty gate.
	page.Denied = page.Proofs - refused[""]
	for code, n := range counts.Unrecorded {
		if code == "REJECT_STATE_MISMATCH" {
			page.MissedTips = n
		} else {
			refused[wire.GateProof] += n
		}
	}

	only := filter{values: url.Values{"since": {cmp.Or(filters.values.Get("since"), "today")}}}
	page.Period = periodOf(filters.values.Get("since"))
	if text := filters.values.Get("until"); text != "" {
		only.values.Set("until", text)
		page.Period += " until " + text
	}

	// The gates of a tool call are always listed, and the others only if they have denied something.
	gates := wire.Gates()
	for i, g := range gates {
		if i <= slices.Index(gates, wire.GateLicense) || refused[g] > 0 {
			page.Gates = append(page.Gates, gateCount{
				g,
				choice{
					Count: refused[g],
					Link:  only.with(page.Path, "gate", string(g)),
					On:    string(g) == filters.values.Get("gate"),
				},
			})
		}
	}

	page.DeniedLink = only.with(page.Path, "outcome", wire.OutcomeDenied)

	page.Region = req.state.Region
	page.Stale = req.isStale()
	page.Alone = len(req.state.Regions) == 0
	page.Open = max(req.state.Ledger.Size-req.state.Attestation.Attested, 0)
	return nil
}

// addSeals puts the certificates between rows that have no gaps.
func (h *Handler) addSeals(q *request, rows []entryRow) {
	last := -sealRowsMin
	for _, c := range slices.Backward(h.certificates(q, rows[len(rows)-1].Index, len(rows))) {
		if i := int(rows[0].Index - c.Last); i >= 0 && i < len(rows) && i-last >= sealRowsMin {
			rows[i].Seal = c
			last = i
			for _, r := range rows[i:] { // the certificate may be newer than the list
				if len(c.Signers) > 1 { // a region alone attests nothing
					r.Finality = outcome.FinalityAttested
				}
			}
		}
	}
}

// certificate is a quorum's signature of the ledger up to an entry.
type certificate struct {
	Last    int64
	Root    string
	Signers []string // regions
}

// Who names the signers at the beginning of a sentence.
func (c *certificate) Who() string {
	switch n := len(c.Signers); {
	case n == 1:
		return "Region " + c.Signers[0]
	case n > 1 && n <= signersNamedMax:
		return "Regions " + format.List(c.Signers)
	}
	return fmt.Sprint(len(c.Signers), " regions")
}

// certificates returns the first certificates that cover an entry. If the node does not answer, there are none.
func (h *Handler) certificates(q *request, entry int64, limit int) (list []*certificate) {
	page, err := h.cfg.Region.Certificates(q.Context(), entry, limit)
	if err != nil {
		return nil
	}

	for _, signed := range page.Certificates {
		c := &certificate{Last: signed.Size - 1, Signers: checkpoint.Signers(signed.Note)}
		if lines := strings.SplitN(signed.Note, "\n", 4); len(lines) > 2 {
			c.Root = lines[2] // after the origin line and the size
		}
		list = append(list, c)
	}

	return list
}

type entryDetail struct {
	entryRow
	Back  string
	Gates []gateLine
	Proof *proof
}

// gateLine is a line of an entry's receipt.
type gateLine struct{ describe.Gate }

func (g gateLine) Passed() bool { return g.Mark == describe.Passed }
func (g gateLine) Failed() bool { return g.Mark == describe.Failed }

// AnalyzedAmounts lists the amounts that the leader found in the input.
func (d *entryDetail) AnalyzedAmounts() string {
	var amounts []string
	for _, amount := range d.Analysis.Amounts {
		value := "missing or invalid"
		if amount.Valid() {
			value = effect.FormatAmount(amount.Millionths)
		}
		amounts = append(amounts, amount.Argument+" "+value)
	}
	return strings.Join(amounts, ", ")
}

func (h *Handler) entry(q *request, id string, f *filter) (*entryDetail, error) {
	entry, err := h.cfg.Region.Entry(q.Context(), id, q.token)
	if err != nil {
		return nil, err
	}

	detail := &entryDetail{
		entryRow: q.entryRow(entry, f),
		Back:     f.with("/ledger", "before", q.URL.Query().Get("before")),
	}
	detail.Proof = h.proofOf(q, entry.Index, "/ledger", "entry", strconv.FormatInt(entry.Index, 10))
	if entry.Sent == nil && detail.Proof != nil { // only a proof has a bundle, and only readers get it
		detail.Proof.Link = ""
	}

	if entry.Receipt != nil {
		for _, gate := range describe.EntryGates(entry) {
			detail.Gates = append(detail.Gates, gateLine{gate})
		}
	}
	return detail, nil
}
