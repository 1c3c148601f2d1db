package ui

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	lineBytesMax = 1000 // of a command in a list
	chipsInLog   = 2
)

// row is a line of the log: a call, or any other entry.
type row struct {
	ID, Time, Link string
	Chosen         bool
	Agent, Place   string // Place is the directory of a local call, or else the agent's owner

	Line   string // the command or the arguments of a call, never its description
	IsCode bool   // Line comes from the agent; otherwise it is our own sentence
	Why    string // why the call was stopped
	Notes  []string

	Chips     []chip
	MoreChips int

	Status    string // see [outcome.Status]
	Changed   bool   // this machine's log contradicts the ledger
	Unchecked string // why the two were not compared
	Result    string
	Finality  string
}

type chip struct{ Text, Class string }

// Title returns the status for display.
func (r row) Title() string {
	if r.Changed {
		return "Log changed"
	}
	return format.Capitalize(r.Status)
}

// Class returns the CSS class for the status. Ordinary rows have none.
func (r row) Class() string {
	if r.Changed {
		return "stop"
	}
	return verdictClass(outcome.Verdict(r.Status))
}

// verdictClass returns the CSS class for a call that the region stopped, and "" for all others.
func verdictClass(verdict outcome.Verdict) string {
	return map[outcome.Verdict]string{outcome.Denied: "stop", outcome.Held: "wait"}[verdict]
}

// Icon returns the name of the status's icon. A call that was not evaluated gets no check mark.
func (r row) Icon() string {
	icons := map[outcome.Verdict]string{outcome.Denied: "denied", outcome.Held: "clock", outcome.Recorded: "open"}
	return cmp.Or(icons[outcome.Verdict(r.Status)], "done")
}

// callRow returns the row of a call.
func (q *request) callRow(call *wire.Call, filters *filter) row {
	shown := row{
		ID:        call.ID,
		Time:      q.formatTime(call.At),
		Link:      filters.urlWith("/calls/"+call.ID, "before", q.URL.Query().Get("before")),
		Agent:     describe.Agent(call),
		Place:     call.Person,
		Line:      lineOf(call),
		IsCode:    !call.IsEvent(),
		Why:       whyStopped(call),
		Notes:     q.notesOf(call),
		Status:    cmp.Or(string(call.Verdict), "accepted"),
		Changed:   call.Changed,
		Unchecked: call.Unchecked,
		Result:    describe.ResultOf(call),
		Finality:  outcome.FinalityCommitted,
	}
	if call.Attested {
		shown.Finality = outcome.FinalityAttested
	}
	if call.Dir != "" {
		parent, name := path.Split(call.Dir)
		shown.Place = path.Join(path.Base(parent), name)
	}

	chips := chipsOf(call)
	shown.Chips = chips[:min(len(chips), chipsInLog)]
	shown.MoreChips = len(chips) - len(shown.Chips)
	return shown
}

// lineOf returns the beginning of a call's command, or of its tool with its arguments.
func lineOf(call *wire.Call) string {
	return format.Truncate(describe.Command(call, format.ValueBytesMax), lineBytesMax)
}

// whyStopped returns the second line of a call that was stopped, or "".
func whyStopped(call *wire.Call) string {
	switch {
	case call.Gate != "":
		return describe.Reason(call.Gate, cmp.Or(call.Message, call.Rule))
	case call.Verdict != outcome.Allowed && call.Rule != "":
		return "Rule " + call.Rule // the call's panel has the message
	case call.ClaimedRule != "":
		return "The agent reports rule " + format.Word(call.ClaimedRule)
	default:
		return ""
	}
}

func (q *request) notesOf(call *wire.Call) (notes []string) {
	switch {
	case call.RequestState != "":
		notes = append(notes, "Request "+describe.Approval(call))
	case call.Approver == outcome.ApprovalPrompt:
		notes = append(notes, "Left to the agent CLI's prompt")
	case call.Approver != "":
		notes = append(notes, "Approved by "+describe.Approver(call))
	}

	if len(call.AuditRules) > 0 {
		notes = append(notes, "Audit mode: "+strings.Join(call.AuditRules, ", ")+" would have applied")
	}
	if call.Claimed != "" {
		notes = append(notes, "The agent claims "+q.formatTime(call.Claimed))
	}
	return notes
}

// chipsOf returns the effects of a call, the most severe first.
func chipsOf(call *wire.Call) (chips []chip) {
	var said []string
	add := func(text, class string) {
		if !slices.Contains(said, text) {
			said = append(said, text)
			chips = append(chips, chip{text, class})
		}
	}

	// A chip cannot say that an effect is only a guess. The call's panel lists those.
	effects := slices.DeleteFunc(slices.Clone(call.Effects), effect.Effect.IsGuess)
	slices.SortStableFunc(effects, effect.BySeverity)
	if call.Main != nil {
		add(describe.Effect(*call.Main), "")
	}
	for _, one := range effects {
		for _, label := range one.Labels.Names() {
			add(label, "label")
		}
	}
	for _, one := range effects {
		add(describe.Effect(one), "")
	}
	return chips
}

// entryRow returns the row of any entry. That of a call is the same as in the list of calls.
func (q *request) entryRow(entry *wire.Entry, filters *filter) row {
	shown := row{Time: q.formatTime(entry.RecordedAt().String()), Agent: entry.AgentID, Line: describeEntry(entry)}
	if receipt := entry.Receipt; entry.Call != nil {
		shown = q.callRow(entry.Call, filters)
		shown.Why = cmp.Or(whyDenied(entry), shown.Why)
	} else if receipt != nil {
		shown.Status = outcome.Status(receipt.Code, receipt.Verdict)
		shown.Why = whyDenied(entry)
		if receipt.Verdict == "" && receipt.Ruling != nil && receipt.Ruling.ApprovedBy != "" { // an operator's decision
			shown.Line += ", as " + receipt.Ruling.ApprovedBy
		}
	}

	// The list stays on its page.
	shown.ID = strconv.FormatInt(entry.Index, 10)
	shown.Link = filters.urlWith("/ledger/"+shown.ID, "before", q.URL.Query().Get("before"))
	shown.Finality = entry.Finality
	return shown
}

// whyDenied returns the second line of an entry that a gate has denied, unless its call's row says it better.
func whyDenied(entry *wire.Entry) string {
	byRule := wire.DeniedByRule(entry.Receipt)
	switch {
	case entry.Gate == "", entry.Call != nil && entry.Call.Gate == "":
		return ""
	case byRule:
		return "Rule " + entry.Receipt.Ruling.Rule
	default:
		return describe.Reason(entry.Gate, entry.Receipt.Message)
	}
}

// describeEntry says what an entry asks for, without the row of a call.
func describeEntry(entry *wire.Entry) string {
	if entry.Receipt == nil {
		return entry.Summary
	}

	name := ""
	if entry.Sent != nil && entry.Sent.Name != "" {
		name = " " + format.Word(format.Truncate(entry.Sent.Name, format.ValueBytesMax))
	}

	words := action.Of(entry.Action).Words
	verb := format.Capitalize(words.Do)
	switch trade := entry.Receipt.Market; {
	case entry.Receipt.Verdict != "":
		return "A call that only readers can view"
	case entry.To != "":
		return "Move session " + entry.Session + " to " + entry.To
	case verb == "": // a newer node may list an action that this program does not know
		return entry.Action
	case entry.Session != "" && name != "":
		return verb + " session " + entry.Session + " " + strings.TrimSpace(words.BeforeName+name)
	case entry.Session != "":
		return verb + " session " + entry.Session
	case words.Object != "" && name != "":
		return verb + " " + cmp.Or(words.BeforeName, words.Object) + name
	case words.Object != "":
		return verb + " " + words.Object
	case trade != nil && trade.License != nil:
		return fmt.Sprintf("%s license %d", verb, *trade.License)
	default:
		return verb + " a license"
	}
}
