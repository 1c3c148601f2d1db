package ui

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// callDetail is the one detailed view of a call, whichever of its entries or ids the address names.
type callDetail struct {
	row
	Pieces         []piece // of the command
	Story          []string
	Facts          []fact
	Back           string
	Around         *nearCalls
	Receipt        *entryDetail // of one of its entries; nil if the region does not show it
	Proof          *proof
	Approve        string // address of the page on which a person can approve the call
	ApproveCommand string
}

// fact is a line of [describe.CallFacts]. If it has links, they replace its text.
type fact struct {
	describe.Fact
	Links []choice
}

// factsOf returns the facts that follow the command.
func factsOf(c *wire.Call, now time.Time) (facts []fact) {
	for _, one := range describe.CallFacts(c, now) {
		shown := fact{Fact: one}
		switch one.Label {
		case describe.FactCommand:
			continue
		case describe.FactRule:
			shown.Links = []choice{{Text: one.Text, Link: "/governance#rule-" + cmp.Or(c.Rule, firstOf(c.Trials))}}
		case describe.FactSession:
			shown.Links = []choice{{Text: one.Text, Link: sessionPath(c.Session)}}
		case describe.FactEntries:
			for _, index := range strings.Fields(one.Text) {
				shown.Links = append(shown.Links, choice{Text: index, Link: "/ledger/" + index})
			}
		}
		facts = append(facts, shown)
	}
	return facts
}

func firstOf(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

// callOf returns the call to which an entry belongs. It returns nil if there is none, or if the user may not read it:
// the page then shows the entry alone.
func (h *Handler) callOf(req *request, entry *entryDetail) *callDetail {
	if entry.Sent == nil {
		return nil
	}

	// The index has rows for events of the region too, but their entries say more.
	call, err := h.call(req, strconv.FormatInt(entry.Index, 10), new(filter))
	if err != nil || call.Session == "" {
		return nil
	}

	// The log of a workstation may have a call with the same index in an earlier ledger.
	isOwnEntry := call.Entry != nil && *call.Entry == entry.Index
	if isOwnEntry && call.Digest != entry.Receipt.Digest {
		return nil
	}

	call.Receipt = entry
	call.Back = entry.Back
	call.Proof = entry.Proof
	return call
}

// addReceipt adds the checks that a call has passed. The page does without them if the region does not respond.
func (h *Handler) addReceipt(req *request, call *callDetail, f *filter) {
	if call.Digest == "" || req.state.err != nil {
		return
	}
	if entry, err := h.entry(req, call.Digest, f); err == nil {
		call.Receipt = entry
	}
}

func (h *Handler) call(req *request, id string, f *filter) (*callDetail, error) {
	c, err := req.calls.Get(req.Context(), id)
	if err != nil {
		return nil, err
	}

	d := &callDetail{row: req.row(c, f), Back: f.with("/activity", "", ""), Story: describe.CallSummary(c)}
	d.Pieces = piecesOf(describe.Command(c), c.Part)

	// The message and the reason are facts, so the story need not repeat them.
	d.Story = slices.DeleteFunc(d.Story, func(text string) bool { return text == c.Message || text == c.Reason })
	d.Facts = factsOf(c, req.now)
	if c.Decision == wire.CallPending && c.Approve != "" {
		d.ApproveCommand = "bizra approve " + c.Approve
		if h.cfg.Approvals != nil {
			d.Approve = "/approvals#" + c.Approve
		}
	}

	if d.Around, err = req.around(c, f); err != nil {
		return nil, err
	}
	if c.Entry != nil {
		d.Proof = h.proofOf(req, *c.Entry, "/activity", "call", c.ID)
	}
	return d, nil
}

// proof says how far a user can rely on a call or an entry.
type proof struct {
	Of          string // "call" or "entry"
	Region      string
	Machines    int // number of machines that keep the region's record
	Regions     int
	Certificate *certificate // the first that covers the entry
	Others      []string     // regions that did not sign it
	Link        string       // address of the bundle
	Command     []piece
	Fetch       string // command that prints the federation document, if its file is not known
}

func (h *Handler) proofOf(q *request, entry int64, path, of, id string) *proof {
	if q.state.err != nil {
		return nil
	}

	p := &proof{Of: of, Region: q.state.Region, Machines: len(q.state.Voters), Regions: len(q.state.Regions) + 1}
	list := h.certificates(q, entry, 1)
	if len(list) == 0 {
		return p
	}

	p.Certificate = list[0]
	p.Link = path + "/" + id + "/proof"
	for i := range q.state.Regions {
		if name := q.state.Regions[i].Region; !slices.Contains(p.Certificate.Signers, name) {
			p.Others = append(p.Others, name)
		}
	}

	p.Command = piecesOf("bizra verify "+of+"-"+id+".json --federation "+cmp.Or(h.cfg.Document, "federation.json"), "")
	if h.cfg.Document == "" {
		p.Fetch = strings.TrimSpace("bizra federation show --json " + q.logFlags)
	}
	return p
}

var notPlain = regexp.MustCompile(`[^A-Za-z0-9-]`)

// proof sends the bundle of a call, an entry or a session. Anybody can check it offline.
func (h *Handler) proof(w http.ResponseWriter, r *http.Request) {
	bundle, err := h.bundle(r)
	if err != nil {
		h.serve(w, r, func(*request) (*content, error) { return nil, err })
		return
	}
	one, _ := subjectOf(r)
	w.Header().Set("Content-Type", wire.MediaJSON)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%s.json"`,
		one, notPlain.ReplaceAllString(r.PathValue("id"), "_")))
	_, _ = w.Write(bundle) //nolint:gosec // JSON that the browser saves; an error means that the browser has disconnected
}

// bundle returns what `bizra bundle` saves.
func (h *Handler) bundle(r *http.Request) ([]byte, error) {
	q := h.newRequest(r)
	region := h.cfg.Region.WithToken(q.token)
	text, err := plainBundle(r, q, region)
	if err != nil {
		return nil, err
	}
	return operate.BundleWithArguments(r.Context(), region, text)
}

func plainBundle(r *http.Request, q *request, region *client.Client) ([]byte, error) {
	id := r.PathValue("id")
	switch one, _ := subjectOf(r); one {
	case "session":
		return region.SessionBundle(r.Context(), sessionID(r), false)
	case "call":
		c, err := q.calls.Get(r.Context(), id)
		if err != nil {
			return nil, err
		}

		// The proof of a model's response says more than the request's proof.
		return region.Bundle(r.Context(), cmp.Or(c.ResponseDigest, c.Digest), false)
	}

	e, err := region.Entry(r.Context(), id, q.token)
	if err != nil || e.Receipt == nil {
		return nil, cmp.Or(err, errNoPage)
	}
	return region.Bundle(r.Context(), strconv.FormatInt(e.Index, 10), false) // only an index finds a pruned entry
}
