package verify

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
)

// textBytesMax limits each text of a proof in a summary.
const textBytesMax = 200

// plainWord matches a name or a value that needs no quotes. It can imitate neither other arguments nor a number.
var plainWord = regexp.MustCompile(`^[A-Za-z_/][A-Za-z0-9_./:@+-]*$`)

// Summary is a human-readable description of what a valid bundle proves. It contains untrusted text from the proof's
// sender, so escape it before printing.
type Summary struct {
	Who    string `json:"who"`    // the sender of the proof
	What   string `json:"what"`   // the region's verdict, and what the sender has signed
	When   string `json:"when"`   // the region's timestamp and the ledger position
	Signed string `json:"signed"` // the regions in the certificate

	// Approver is the agent_id that signed the approval used by the proof. It is empty unless the bundle includes that
	// signature.
	Approver string `json:"approver,omitempty"`

	// These fields are empty if not applicable. The report's Approval and Call fields provide the same information in
	// structured form.
	Grant   string `json:"grant,omitempty"`   // the approver's entry, and what it covers
	Request string `json:"request,omitempty"` // what the approver read, if the bundle has no arguments to compare
	Policy  string `json:"policy,omitempty"`  // the rules that applied to a tool call
	Result  string `json:"result,omitempty"`  // the result of a tool call
}

// Summarize describes what a bundle proves. It returns nil if the bundle is invalid.
func Summarize(report *certificate.BundleReport) *Summary {
	if !report.Valid() {
		return nil
	}

	entry := report.Entry
	at := time.UnixMilli(entry.ClockMillis()).UTC().Format(time.DateTime)
	summary := &Summary{
		When:   fmt.Sprintf("%s UTC, as entry %d of region %s", at, entry.Index, entry.Region),
		Signed: "by region " + entry.Region + " only",
	}
	if len(report.Cosigners) > 0 {
		summary.Signed = fmt.Sprintf("by region %s, and by %s, which replayed the entry",
			entry.Region, format.List(report.Cosigners))
	}

	proof := entry.Envelope
	if proof == nil {
		summary.Who = "region " + entry.Region + " itself"
		summary.What = fmt.Sprintf("an entry of kind %s", entry.Kind)
		return summary
	}

	// The verdict comes first, so that no text of the sender can pass for it.
	verdict := "accepted"
	switch {
	case entry.Outcome.Code != pci.Success:
		verdict = "DENIED (" + entry.Outcome.Reason + ")"
	case proof.Payload.Action == action.SessionTransition && entry.Outcome.Fate == nil:
		verdict = "recorded, not evaluated"
	case report.Approval != nil:
		verdict += approval(report.Approval, entry.Outcome.Ruling.Rule)
		summary.Approver = report.Approval.Approver
		summary.Grant = grant(report)
	}
	if report.Call != nil {
		summary.Request = requestRead(report)
		summary.Policy = policy(report)
		summary.Result = result(report)
	}

	summary.Who = fmt.Sprintf("%s, with key %.8x…", proof.Sender.AgentID, proof.Sender.PublicKey)
	summary.What = verdict + ": " + request(report)
	return summary
}

// approval says who has let an accepted proof pass.
func approval(proven *certificate.Approval, rule string) string {
	if rule != "" {
		rule = " (rule " + rule + ")"
	}

	signer := strconv.Quote(proven.Approver)
	if proven.Person != "" {
		signer = fmt.Sprintf("%q as %q", proven.Person, proven.Approver)
	}

	switch proven.Kind {
	case outcome.ApprovalSigned:
		return ", approved by " + signer + rule
	case outcome.ApprovalStanding:
		return ", under a standing approval by " + signer + rule
	case outcome.ApprovalClick:
		return ", after an unsigned click approval" + rule
	default:
		return ", with an approval that is NOT IN THIS BUNDLE" + rule
	}
}

// request says what a proof asks for.
func request(report *certificate.BundleReport) string {
	proof := report.Entry.Envelope
	name := proof.Payload.Action
	data := proof.Payload.Data
	words := action.Of(name).Words

	switch {
	case name == action.SessionTransition:
		return step(data, report.Attachments, report.Call)
	case action.SessionFamily.Has(name):
		return words.Do + " session " + data.At("session").String()
	case words.Object == "":
		return name
	}

	for _, field := range []string{"agent_id", "name", "child", "owner"} {
		if subject := data.At(field).String(); subject != "" && words.BeforeName != "" {
			return words.Do + " " + words.BeforeName + " " + subject
		}
	}
	return words.Do + " " + words.Object
}

// step says what a transition does, with its arguments and description if the bundle has them. call is nil if the step
// names no tool.
func step(data pci.Value, texts []attachment.Text, call *certificate.Call) string {
	says := "a step"
	if call != nil {
		says = toolCall(data, call)
	}

	description, descriptionWithheld := textOf(data.At("meta", "description"), texts)
	if description != "" {
		says += fmt.Sprintf(", described as %q", format.Truncate(description, textBytesMax))
	}

	to := cmp.Or(data.At("to").String(), "computing")
	says += fmt.Sprintf(" (session %s, to %s)", data.At("session").String(), to)
	if descriptionWithheld {
		says += "; `bizra bundle --with-attachments` includes the description, unless it is private or erased"
	}
	return says
}

// toolCall returns a call with its arguments. Without them, it has the amounts that the agent signed.
func toolCall(data pci.Value, call *certificate.Call) string {
	if call.Arguments != "" {
		return withArguments(call.Tool, call.Arguments)
	}

	says := word(call.Tool)
	for _, amount := range data.At("amounts").Fields() {
		millionths, _ := amount.Value.Int64() // the region records no other form
		says += fmt.Sprintf(", %s %s", word(amount.Name), effect.FormatAmount(millionths))
	}

	switch {
	case call.Private:
		says += " (input kept on the agent's machine)"
	case data.At("input").Kind() != pci.NullKind:
		says += " (arguments not in this bundle)"
	}
	return says
}

// withArguments returns a line such as `refund amount=900 order=A-1042`, or `Bash "make test"`. It shortens each value
// separately, so that a long one hides no other.
func withArguments(tool, input string) string {
	says := word(tool)
	parsed, err := pci.Parse([]byte(input), pci.Limits{BytesMax: certificate.BundleBytesMax})
	if parsed.Kind() == pci.StringKind {
		input = parsed.String()
	}
	if command := commandOf(input); err != nil || parsed.Kind() != pci.ObjectKind || command != input {
		return fmt.Sprintf("%s %q", says, format.Truncate(command, textBytesMax))
	}

	for _, argument := range parsed.Fields() {
		value := format.Truncate(argument.Value.Canonical(), textBytesMax)
		if argument.Value.Kind() == pci.StringKind {
			value = word(argument.Value.String())
		}
		says += " " + word(argument.Name) + "=" + value
	}
	return says
}

// word shortens a text, and quotes it unless it is a [plainWord].
func word(text string) string {
	text = format.Truncate(text, textBytesMax)
	if plainWord.MatchString(text) && text != "true" && text != "false" && text != "null" {
		return text
	}
	return strconv.Quote(text)
}

// textOf returns the text of a field. withheld is true if the field is a digest whose text the bundle lacks.
func textOf(field pci.Value, texts []attachment.Text) (text string, withheld bool) {
	digest, isDigest := attachment.ParseDigest(field)
	if !isDigest {
		return field.String(), false
	}

	for i := range texts {
		if texts[i].Sum() == digest.SHA256 {
			return texts[i].Text, false
		}
	}
	return "", true
}

// commandOf returns the command of an input that has nothing else, and any other input unchanged.
func commandOf(input string) string {
	parsed, err := pci.Parse([]byte(input), pci.Limits{BytesMax: 2 * len(input), DepthMax: 2})
	if err != nil {
		return input
	}

	fields := pci.ReadObject(parsed)
	command := fields.Text("command", len(input))
	if fields.Done() != nil {
		return input
	}
	return command
}
