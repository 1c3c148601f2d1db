package page

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/client"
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
	Open           int64 // entries without a certificate
	Gates          []gateCount
	Rows           []entryRow
	Closed         bool   // the user may not read what agents sent
	Flags          string // that name the node in a command
	Entry          *entryDetail
}

type gateCount struct {
	client.Gate
	choice
}

type entryRow struct {
	*client.Entry
	Clock, Link string
	Chosen      bool
	Seal        *certificate // that ends with this entry
}

// Why returns the second line of a refused entry.
func (r entryRow) Why() string {
	if r.Gate == client.GateRules && r.Receipt.Ruling != nil {
		return "Rule " + r.Receipt.Ruling.Rule + ": would " + describe.To(r.Receipt.Ruling.Effect)
	}
	return describe.Reason(r.Gate, r.Receipt.Message)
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

func (h *Handler) ledger(q *request) (*content, error) {
	f, err := newFilter(q.URL.Query(), q.now, "since", "until", "outcome", "gate", "agent", "action", "session", "text")
	if err != nil {
		return nil, err
	}
	if f.values.Has("text") {
		f.values.Set("text", f.words()) // the search takes only whole words
	}

	p := &ledgerPage{logPage: newLogPage("/ledger", f, "gate", "session", "until"), Flags: q.logFlags}
	c := &content{page: "ledger", title: "Ledger", data: p}
	if id := q.PathValue("id"); id != "" {
		if p.Entry, err = h.entry(q, id, f); err != nil {
			return nil, err
		}
		c.title = "Entry " + number(p.Entry.Index)
	}

	get := f.values.Get
	list, err := h.cfg.Region.Entries(q.Context(), client.EntryQuery{
		Since: f.query.Since, Until: f.query.Until, Before: f.query.Before, Outcome: get("outcome"),
		Gate: client.Gate(get("gate")), Agent: get("agent"), Action: get("action"), Session: get("session"), Search: strings.ReplaceAll(get("text"), ",", ""), Limit: rowsMax,
	}, q.token)
	if err := cmp.Or(err, q.state.err); err != nil {
		return nil, err
	}

	agents := map[string]int64{}
	actions := map[string]int64{}
	for i := range list.Entries {
		r := q.entryRow(&list.Entries[i], f)
		r.Chosen = p.Entry != nil && p.Entry.Index == r.Index
		p.Rows = append(p.Rows, r)
		p.Closed = p.Closed || r.Receipt != nil && r.Sent == nil
		agents[r.AgentID]++
		actions[r.Action]++
	}

	if list.Next != 0 {
		p.Older = f.with(p.Path, "before", strconv.FormatInt(list.Next, 10))
	}

	p.Facets = []facet{
		f.periods(p.Path),
		f.facet(p.Path, "outcome", "Outcome", choice{Text: "Any outcome"}, choice{Text: "Accepted", Link: client.OutcomeAccepted}, choice{
			Text: "Denied",
			Link: client.OutcomeDenied,
		}),
		f.facet(p.Path, "agent", "Agent", choicesOf("Any agent", agents)...),
		f.facet(p.Path, "action", "Action", choicesOf("Any action", actions)...),
	}
	if len(p.Rows) > 0 && !f.selective() {
		h.addSeals(q, p.Rows)
	}
	return c, h.countProofs(q, f, p)
}

func (q *request) entryRow(e *client.Entry, f *filter) entryRow {
	link := f.with("/ledger/"+strconv.FormatInt(e.Index, 10), "before", q.URL.Query().Get("before")) // the list stays on its page
	return entryRow{Entry: e, Clock: q.clock(e.Time.String()), Link: link}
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
func (h *Handler) countProofs(q *request, f *filter, p *ledgerPage) error {
	since, until := f.period(q.now)
	counts, err := h.cfg.Region.GateCounts(q.Context(), since, until, stepOf(until.Sub(since)))
	if err != nil {
		return err
	}

	refused := map[client.Gate]int64{}
	for _, c := range counts.Counts {
		p.Proofs += c.Proofs
		refused[c.Gate] += c.Proofs
	}

	p.Denied = p.Proofs - refused[""]
	for code, n := range counts.Unrecorded {
		if code == "REJECT_STATE_MISMATCH" {
			p.MissedTips = n
		} else {
			refused[client.GateProof] += n
		}
	}

	only := filter{values: url.Values{"since": {cmp.Or(f.values.Get("since"), "today")}}}
	p.Period = periodOf(f.values.Get("since"))
	if text := f.values.Get("until"); text != "" {
		only.values.Set("until", text)
		p.Period += " until " + text
	}

	for _, g := range client.Gates() {
		if slices.Contains(gatesOf(action.SessionTransition), g) || refused[g] > 0 {
			p.Gates = append(p.Gates, gateCount{
				g,
				choice{
					Count: refused[g],
					Link:  only.with(p.Path, "gate", string(g)),
					On:    string(g) == f.values.Get("gate"),
				},
			})
		}
	}

	p.DeniedLink = only.with(p.Path, "outcome", client.OutcomeDenied)
	p.Region = q.state.Region
	p.Alone = len(q.state.Regions) == 0
	p.Open = max(q.state.Ledger.Size-q.state.Attestation.Attested, 0)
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
					r.Finality = client.FinalityAttested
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
	Back, Advice string
	Way          []passage
	Product      bool // FATE multiplies its scores
	Proof        *proof
}

// passage is what happened to a proof at one gate.
type passage struct {
	client.Gate
	Found         describe.Finding
	Stop, Reached bool
}

// gatesOf returns the gates that an action must pass.
func gatesOf(actionName string) []client.Gate {
	switch {
	case actionName == action.SessionTransition:
		return client.Gates()[:slices.Index(client.Gates(), client.GateLicense)+1]
	case action.SessionFamily.Has(actionName):
		return []client.Gate{client.GateProof, client.GateClaims, client.GateStep}
	case actionName == action.MemoryStore:
		return []client.Gate{client.GateProof, client.GateClaims, client.GateAction, client.GateRules}
	case action.MarketFamily.Has(actionName):
		return []client.Gate{client.GateProof, client.GateClaims, client.GateMarket, client.GateGini}
	}
	return []client.Gate{client.GateProof, client.GateClaims, client.GateAction}
}

func (h *Handler) entry(q *request, id string, f *filter) (*entryDetail, error) {
	e, err := h.cfg.Region.Entry(q.Context(), id, q.token)
	if err != nil {
		return nil, err
	}

	d := &entryDetail{entryRow: q.entryRow(e, f), Back: f.with("/ledger", "before", q.URL.Query().Get("before"))}
	d.Proof = h.proofOf(q, e.Index, "/ledger", "entry", strconv.FormatInt(e.Index, 10))
	if e.Sent == nil && d.Proof != nil { // only a proof has a bundle, and only readers get it
		d.Proof.Link = ""
	}

	r := e.Receipt
	if r == nil {
		return d, nil
	}

	d.Advice, d.Product = describe.Advice(r), r.Fate != nil && describe.IsProduct(r.Fate)
	stopped := false
	for _, g := range gatesOf(e.Action) {
		// A session checks who may move it before the gates that lead to FATE.
		early := e.Gate == client.GateStep && r.Fate == nil && (g == client.GateRules || g == client.GateNTU || g == client.GateFATE)
		d.Way = append(d.Way, passage{
			Gate:    g,
			Found:   describe.Found(e, g),
			Stop:    g == e.Gate,
			Reached: !stopped && !early,
		})
		stopped = stopped || g == e.Gate
	}

	return d, nil
}
