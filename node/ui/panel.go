package ui

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// panel is the detailed view of a row. It states each fact once, and folds those that few people need.
type panel struct {
	row
	Entry   *int64
	Back    string
	Pieces  []piece // of the command
	Facts   []fact
	Approve string // address of the page on which a person can approve the call
	Proof   *proof

	// These are folded.
	Details []fact
	Fate    string
	Gates   []gateLine
	Around  *nearCalls
}

// fact is a line of a panel. If it has links, they replace its text.
type fact struct {
	describe.Fact
	Links []choice
}

// gateLine is a line of an entry's receipt.
type gateLine struct{ describe.Gate }

func (g gateLine) Passed() bool { return g.Mark == describe.Passed }
func (g gateLine) Failed() bool { return g.Mark == describe.Failed }

// callPanel returns the panel of the call with an id.
func (h *Handler) callPanel(req *request, id string, filters *filter) (*panel, error) {
	call, err := req.calls.Get(req.Context(), id)
	if err != nil {
		return nil, err
	}

	shown, err := h.newCallPanel(req, call, filters)
	if err != nil {
		return nil, err
	}
	shown.Back = filters.urlWith("/calls", "before", req.URL.Query().Get("before"))

	// The panel does without the receipt if the region does not respond. The log of a workstation may also have calls
	// of an earlier ledger, about which this region's certificates say nothing.
	if call.Digest == "" || req.state.err != nil {
		return shown, nil //nolint:nilerr // see above
	}
	if entry, err := h.cfg.Region.Entry(req.Context(), call.Digest, req.token); err == nil {
		shown.addReceipt(entry)
		shown.Proof = h.proofOf(req, entry, "/calls", "call", call.ID)
	}
	return shown, nil
}

func (h *Handler) newCallPanel(req *request, call *wire.Call, filters *filter) (_ *panel, err error) {
	shown := &panel{row: req.callRow(call, filters), Entry: call.Entry}
	shown.Pieces = splitCommand(describe.Command(call, 0), call.Part)
	shown.addCallFacts(call, h.sessionLink(req, call.Session), req.now)
	if call.Approve != "" && h.cfg.Approvals != nil {
		shown.Approve = "/approvals/" + call.Approve
	}

	// An agent can view its own entries, but not the list of calls.
	if shown.Around, err = req.neighborsOf(call, filters); isAccessDenied(err) {
		err = nil
	}
	return shown, err
}

// entryPanel returns the panel of the entry with an index or a digest.
func (h *Handler) entryPanel(req *request, id string, filters *filter) (*panel, error) {
	entry, err := h.cfg.Region.Entry(req.Context(), id, req.token)
	if err != nil {
		return nil, err
	}

	shown := &panel{row: req.entryRow(entry, filters), Entry: &entry.Index}
	if entry.Call == nil {
		shown.addEntryFacts(entry, h.sessionLink(req, entry.Session))
	} else if shown, err = h.newCallPanel(req, req.callIn(entry), filters); err != nil {
		return nil, err
	}

	shown.ID = strconv.FormatInt(entry.Index, 10)
	shown.Back = filters.urlWith("/ledger", "before", req.URL.Query().Get("before"))
	shown.addReceipt(entry)
	shown.Proof = h.proofOf(req, entry, "/ledger", "entry", shown.ID)
	if entry.Sent == nil && shown.Proof != nil { // only a proof has a bundle, and only readers get it
		shown.Proof.Link = ""
	}
	return shown, nil
}

// callIn returns the call in an entry. The list of calls knows more about it, such as the command of a local call.
func (q *request) callIn(entry *wire.Entry) *wire.Call {
	// The log of a workstation may have a call with the same index in an earlier ledger.
	listed, err := q.calls.Get(q.Context(), entry.Call.ID)
	if err == nil && listed.Digest == entry.Call.Digest {
		return listed
	}

	if entry.Gate != "" {
		entry.Call.Message = entry.Receipt.Message
	}
	return entry.Call
}

func (p *panel) addCallFacts(call *wire.Call, sessionLink string, now time.Time) {
	inFront := []string{
		describe.FactInput, describe.FactAgent, describe.FactDir, describe.FactRule, describe.FactMessage,
		describe.FactApproval, describe.FactReason, describe.FactRepeat, describe.FactResult, describe.FactClaim,
	}

	for _, one := range describe.CallFacts(call, now) {
		shown := fact{Fact: one}
		switch one.Label {
		case describe.FactCommand, describe.FactVerdict: // the panel begins with these
			continue
		case describe.FactRule:
			rule := cmp.Or(call.Rule, firstOf(call.AuditRules))
			shown.Links = []choice{{Text: describe.RulesOf(call), Link: "/governance#rule-" + rule}}
		case describe.FactSession:
			if sessionLink != "" {
				shown.Links = []choice{{Text: one.Text, Link: sessionLink}}
			}
		case describe.FactEntries:
			for index := range strings.FieldsSeq(one.Text) {
				shown.Links = append(shown.Links, choice{Text: index, Link: "/ledger/" + index})
			}
		}

		if slices.Contains(inFront, one.Label) {
			p.Facts = append(p.Facts, shown)
		} else {
			p.Details = append(p.Details, shown)
		}
	}
}

func firstOf(names []string) string {
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

// addFact adds a fact to a list, unless its text is empty. link may be "".
func addFact(list *[]fact, label, text, link string) {
	shown := fact{Fact: describe.Fact{Label: label, Text: text}}
	if link != "" {
		shown.Links = []choice{{Text: text, Link: link}}
	}
	if text != "" {
		*list = append(*list, shown)
	}
}

// addEntryFacts adds the facts of an entry that has no row of a call.
func (p *panel) addEntryFacts(entry *wire.Entry, sessionLink string) {
	receipt := entry.Receipt
	if receipt == nil {
		addFact(&p.Facts, "source", "The region generated this entry, so it has no proof and passed no gates. "+
			"`bizra ledger audit` verifies it.", "")
		return
	}

	addFact(&p.Facts, describe.FactAgent, entry.AgentID, "")
	if entry.Gate != "" {
		addFact(&p.Facts, describe.FactMessage, receipt.Message, "")
	}
	if entry.Sent != nil && strings.HasPrefix(entry.Sent.Reason, "sha256:") {
		addFact(&p.Facts, describe.FactReason, "not on this node; the ledger stores only its digest", "")
	} else if entry.Sent != nil && entry.Sent.Reason != "" {
		addFact(&p.Facts, describe.FactReason, strconv.Quote(entry.Sent.Reason), "")
	}

	if receipt.Ends != 0 {
		ended := strconv.FormatInt(receipt.Ends, 10)
		addFact(&p.Facts, "follows", "entry "+ended, "/ledger/"+ended)
	}
	if trade := receipt.Market; trade != nil {
		addFact(&p.Facts, "paid",
			market.FormatCredits(trade.Paid)+" credits, and "+market.FormatRounded(trade.Tax)+" in tax", "/market")
	}

	addFact(&p.Details, describe.FactSession, entry.Session, sessionLink)
	addFact(&p.Details, "action", entry.Action, "")
}

// addReceipt adds the checks that an entry has passed, if it has a proof.
func (p *panel) addReceipt(entry *wire.Entry) {
	receipt := entry.Receipt
	if receipt == nil {
		return
	}

	p.Fate = describe.Fate(receipt.Fate)
	for _, gate := range describe.EntryGates(entry) {
		p.Gates = append(p.Gates, gateLine{gate})
	}

	if receipt.Allowed() && receipt.HasUnknownTool() {
		addFact(&p.Facts, "note", receipt.Message, "")
	}
	addFact(&p.Details, "analysis", describeAnalysis(entry.Analysis), "")
	if !receipt.Accepted() {
		addFact(&p.Details, "code", receipt.Name+", "+receipt.Reason, "")
	}
	addFact(&p.Details, "digest", "`"+receipt.Digest+"`", "")
}

// describeAnalysis says who analyzed a call's input, and how completely. It returns "" if analysis is nil.
func describeAnalysis(analysis *outcome.Analysis) string {
	if analysis == nil {
		return ""
	}

	gaps := map[outcome.Gap]string{
		outcome.GapDirectories: "; incomplete, because the call references files but does not specify its directories",
		outcome.GapDisk:        "; incomplete, because the call runs statements that are not in its input",
		outcome.GapUnreadable:  "; incomplete, because the input is empty or could not be read",
	}
	return "by the leader, with version " + analysis.Guard + " of the guard; other nodes do not rerun it" +
		gaps[analysis.Gap]
}
