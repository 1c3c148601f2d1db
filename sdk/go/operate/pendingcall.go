package operate

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

const (
	argumentsBytesMax = 1 << 20 // more than a region stores
	summaryBytesMax   = 1000

	summaryValueBytesMax = 60 // so that a long value does not push the others out of a table
)

// PendingCall is an approval request prepared for display. Its text fields are untrusted input from an agent and must
// be escaped. Entry is 0 if the region has not confirmed the request.
type PendingCall struct {
	wire.Request

	ID      string `json:"id"` // see [wire.RequestName]
	Dir     string `json:"dir,omitempty"`
	Summary string `json:"summary"` // single line, with secrets redacted

	// Input is never truncated, because the end of a command can matter more than its start. For a local call, it may
	// contain secrets.
	Input   []Argument `json:"-"`
	Context []Argument `json:"-"` // facts from the application
	Excerpt string     `json:"-"` // untrusted input that a local call's target came from, or ""; see [ReportCall]

	Origins       string `json:"origins,omitempty"`         // where the targets of a local call come from
	Local         bool   `json:"local,omitempty"`           // made by an agent on this machine
	Project       string `json:"project,omitempty"`         // project in which its rule can be always approved, or ""
	Warning       string `json:"warning,omitempty"`         // why the call must not be approved here
	Outdated      string `json:"outdated,omitempty"`        // why an approval would not cover the call's retry
	NeedsOtherKey bool   `json:"needs_other_key,omitempty"` // another key must approve it

	// KeylessRepeat is [wire.RequestText.Repeat].
	KeylessRepeat bool `json:"keyless_repeat,omitempty"`

	isPersonal bool // [Approver.Personal] may approve it
}

// Argument is one named value of a call, in full.
type Argument struct{ Name, Text string }

// ListArguments returns the fields of a JSON object. Any other value becomes the argument "input".
func ListArguments(input pci.Value) (all []Argument) {
	fields := format.Arguments(input)
	if input.Kind() != pci.ObjectKind && input != (pci.Value{}) {
		fields = []pci.Field{{Name: "input", Value: input}}
	}

	for _, field := range fields {
		all = append(all, Argument{Name: format.Word(field.Name), Text: formatArgument(field.Value)})
	}
	return all
}

// NestedAmounts is [format.NestedAmounts] for a result of [ListArguments].
func NestedAmounts(argument Argument) (amounts []Argument) {
	value, _ := pci.Parse([]byte(argument.Text), pci.Limits{BytesMax: argumentsBytesMax}) // other text has no fields
	for _, amount := range format.NestedAmounts(pci.Field{Name: argument.Name, Value: value}) {
		amounts = append(amounts, Argument{Name: format.Word(amount.Name), Text: formatArgument(amount.Value)})
	}
	return amounts
}

// formatArgument returns the display text of an argument. It gets its own line or block, so a string needs no quotes to
// show where it ends.
func formatArgument(value pci.Value) string {
	text := value.String()

	// Quote a string that is empty or could pass for another kind of JSON value.
	if _, err := pci.Parse([]byte(text), pci.Limits{BytesMax: argumentsBytesMax}); text == "" || err == nil {
		return format.PlainJSON(value)
	}
	return text
}

// NewPendingCall prepares a request for display. It sets Warning if the request's text is missing or invalid.
func NewPendingCall(request *wire.Request) PendingCall {
	call := PendingCall{Request: *request, ID: wire.RequestName(request.Call, request.Entry)}
	call.Summary = format.Word(request.Tool)
	if request.Hidden {
		return call
	}

	switch err := call.parseDetails(); {
	case errors.Is(err, wire.ErrNoText):
		call.Warning = "this node does not have the arguments of this call: if they were erased, reject it; " +
			"if this is a read replica, use a voter; otherwise approve the call on the agent's machine"
	case err != nil:
		call.Warning = err.Error()

		// The text is unusable, but the signed input may still show what the agent has tried.
		call.Text = ""
		_ = call.parseDetails() // the warning stands in any case
	}
	return call
}

// parseDetails verifies the request's text, and sets the call's tool, directory, arguments and summary from it.
func (c *PendingCall) parseDetails() error {
	details, err := c.Details()
	if err != nil {
		return err
	}

	// This parser refuses a name that occurs twice. The user could otherwise read one amount and sign another.
	text := cmp.Or(string(details.Args), "{}")
	input, inputErr := pci.Parse([]byte(text), pci.Limits{BytesMax: argumentsBytesMax})
	text = cmp.Or(string(details.Context), "{}")
	facts, factsErr := pci.Parse([]byte(text), pci.Limits{BytesMax: argumentsBytesMax})
	if err := cmp.Or(inputErr, factsErr); err != nil {
		return fmt.Errorf("the arguments of this call cannot be shown, so do not approve it: %w", err)
	}

	c.Tool = details.Tool
	c.Dir = details.Dir
	c.KeylessRepeat = details.Repeat
	c.Input = ListArguments(input)
	c.Context = ListArguments(facts)
	if c.Text == "" {
		c.Context = []Argument{{Name: "context", Text: "not available, because this node has no text for the request"}}
	}
	if details.Resource != "" {
		c.Context = append(c.Context, Argument{Name: "resource", Text: details.Resource})
	}

	c.Summary = format.Truncate(format.Call(c.Tool, input.Canonical(), summaryValueBytesMax), summaryBytesMax)
	c.MarkRepeat()
	return nil
}

// IsRepeat reports whether the region or the agent's machine holds the call because an equal one may have run.
func (c *PendingCall) IsRepeat() bool { return c.Repeats != 0 || c.KeylessRepeat }

// MarkRepeat labels the summary of a repeat.
func (c *PendingCall) MarkRepeat() {
	if c.IsRepeat() {
		c.Summary = "REPEAT of " + c.Summary
	}
}

// DescribeEarlier returns what the approver of a retry or a repeat must know, or "" for any other call. Show it apart
// from Context and Input, which could imitate it.
func (c *PendingCall) DescribeEarlier() string {
	switch {
	case c.Retries != 0:
		return fmt.Sprintf("Entry %d allowed this call. The tool acts only once for both.", c.Retries)
	case !c.IsRepeat():
		return ""
	case c.Repeats == 0:
		return "The agent's machine has recently allowed an equal payment, which may have run. " +
			"It may have been for another customer."
	}

	text := fmt.Sprintf("Entry %d allowed an equal call, which may have run.", c.Repeats)
	if strings.HasPrefix(c.Key, wire.LinkKeyPrefix) {
		return text + " It may have been for another customer."
	}
	if c.Key != "" {
		text += " Look up this idempotency key at the tool: " + format.Word(c.Key)
	}
	return text
}

// Approved reports whether the call has an approval that can still be used.
func (c *PendingCall) Approved() bool { return c.State == outcome.RequestApproved }

// isOpen reports whether the call is pending, or has an approval that it has not used yet.
func (c *PendingCall) isOpen() bool { return c.State == outcome.RequestPending || c.Approved() }

// Agent returns the name that the agent shares with its instances, omitting the local machine's name.
func (c *PendingCall) Agent() string {
	if _, name, found := strings.Cut(c.AgentID, "."); found && c.Local {
		return name
	}
	return cmp.Or(c.Name, c.AgentID)
}

// Needs describes whose signature the call requires, such as "team finance".
func (c *PendingCall) Needs() string {
	var signers []string
	needed := c.By
	if len(c.Missing) > 0 {
		needed = c.Missing
	}

	seats := map[string]int{}
	for _, by := range needed {
		seats[by]++
	}
	for _, by := range slices.Sorted(maps.Keys(seats)) {
		signers = append(signers, c.describeSeats(by, seats[by]))
	}
	return cmp.Or(strings.Join(signers, " and "), "an operator or an approver for "+describe.OwnerName(c.Owner))
}

// describeSeats says who can fill count seats that each require by.
func (c *PendingCall) describeSeats(by string, count int) string {
	team, isTeam := strings.CutPrefix(by, effect.TeamPrefix)
	switch {
	case !isTeam:
		return "an approver for " + describe.OwnerName(c.Owner)
	case count > 1:
		return fmt.Sprintf("%d members of team %s", count, team)
	default:
		return "team " + team
	}
}

// Counted returns the amounts that the region would count against its limits. If the region did not receive the
// input, they are only the agent's claim, and may differ from the arguments. One that does not differ is not repeated.
func (c *PendingCall) Counted() (all []Argument) {
	for _, name := range slices.Sorted(maps.Keys(c.Amounts)) {
		amount := Argument{Name: name, Text: effect.FormatAmount(c.Amounts[name])}
		if slices.Contains(c.Input, amount) {
			amount.Text = "as in the call"
		}
		all = append(all, amount)
	}
	return all
}

// Digest returns a digest of everything that a decision would sign. A form sends it back to ensure that the decision
// applies only to what the approver saw.
func (c *PendingCall) Digest() string {
	terms := fmt.Appendf(nil, "%q %d %q %q %q %v %q %q", c.Call, c.Entry, c.AgentID, c.Project, c.Rules, c.Effects,
		c.Excerpt, c.Bound)
	return fmt.Sprintf("%x", sha256.Sum256(terms))
}

// ErrNotPending indicates that no pending call has the given ID.
var ErrNotPending = errors.New("no pending approval")

// FindPendingCall returns the call whose ID is exactly name. The error matches [ErrNotPending]. It never falls back to
// another request under the same call ID, which may have other arguments than those that the approver has seen.
func FindPendingCall(calls []PendingCall, name string) (*PendingCall, error) {
	var others []string
	digits, _ := parseCallIDPrefix(name)
	for i := range calls {
		call := &calls[i]
		if call.ID == name {
			return call, nil
		}
		if digits != "" && strings.HasPrefix(call.Call, digits) {
			others = append(others, "`bizra approve "+call.ID+" --show`")
		}
	}

	switch {
	case len(others) == 0:
		return nil, fmt.Errorf("%w with ID %.70q", ErrNotPending, name)
	case digits == name:
		return nil, fmt.Errorf("%w with ID %q, which lacks the entry of a request: review %s",
			ErrNotPending, name, strings.Join(others, " or "))
	default:
		return nil, fmt.Errorf("%w with ID %.70q: another request has its call ID, and may have other arguments: "+
			"review %s", ErrNotPending, name, strings.Join(others, " or "))
	}
}
