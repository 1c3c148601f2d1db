package verify

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/outcome"
)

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
	Claim   string `json:"claim,omitempty"`   // the conditions that only the sender has cleared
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
	verdict := outcome.Status(entry.Outcome.Code, entry.Outcome.Verdict)
	if entry.Outcome.Code != pci.Success {
		verdict += " (" + describeDenial(report) + ")"
	}
	if earlier := outcome.DescribeEarlier(entry.Outcome.Retries, entry.Outcome.Repeats); earlier != "" {
		verdict += ", " + earlier
	}
	if report.Approval != nil {
		rules := append([]string{entry.Outcome.Ruling.Rule}, entry.Outcome.Ruling.OtherRules...)
		verdict += describeApproval(report.Approval, strings.Join(rules, ", "))
		summary.Approver = report.Approval.Approver
		summary.Grant = describeGrant(report)

		// A bundle has only the last signature. The others are attested, and have bundles of their own.
		for _, other := range entry.Outcome.Ruling.Also {
			summary.Grant = strings.TrimPrefix(summary.Grant+fmt.Sprintf(
				"; by the region's record, %q also signed in entry %d", other.ApprovedBy, other.Grant), "; ")
		}
	}
	if report.Call != nil {
		summary.Request = describeApprovalRequest(report)
		summary.Policy = describePolicy(report)
		summary.Claim = effect.DescribeClaim(entry.ClaimedConditions())
		summary.Result = describeResult(report)
	}

	summary.Who = fmt.Sprintf("%s, with key %.8x…", proof.Sender.AgentID, proof.Sender.PublicKey)
	if agent := entry.Outcome.Agent; agent != nil && agent.Name != "" && agent.Name != proof.Sender.AgentID {
		summary.Who = agent.Name + ", as instance " + summary.Who
	}
	if ruling := entry.Outcome.Ruling; report.Call == nil && ruling != nil && ruling.ApprovedBy != "" {
		summary.Who = ruling.ApprovedBy + ", as " + summary.Who // an operator's approval or rejection
	}
	summary.What = verdict + ": " + describeAction(report)
	return summary
}

// describeDenial names the rule that denied or held a call, or else returns the code of the reason.
func describeDenial(report *certificate.BundleReport) string {
	denial := &report.Entry.Outcome
	ruling := cmp.Or(denial.Ruling, &outcome.RuleDecision{})
	isDeniedByRule := ruling.Verdict == effect.Deny && denial.Code == pci.RejectFateViolation
	if ruling.Rule != "" && (isDeniedByRule || denial.Reason == outcome.ReasonApprovalNeeded) {
		return "rule " + ruling.Rule
	}
	return denial.Reason
}

// describeApproval returns the clause that follows the verdict and says how a proof was approved, and by whom. rule
// names the rules that applied, and may be "".
func describeApproval(proven *certificate.Approval, rule string) string {
	if rule != "" {
		rule = " (rule " + rule + ")"
	}

	signer := strconv.Quote(cmp.Or(proven.Person, proven.Approver))

	switch proven.Kind {
	case outcome.ApprovalSigned:
		return ", approved by " + signer + rule
	case outcome.ApprovalStanding:
		return ", under a standing approval by " + signer + rule
	case outcome.ApprovalPrompt:
		return ", but left to the agent CLI's prompt, whose answer is not signed" + rule
	default:
		return ", with an approval that is NOT IN THIS BUNDLE" + rule
	}
}

// describeAction describes what the bundle's proof asks the region to do. It returns the bare action name if the action
// table has no words for it.
func describeAction(report *certificate.BundleReport) string {
	proof := report.Entry.Envelope
	name := proof.Payload.Action
	data := proof.Payload.Data
	words := action.Of(name).Words

	switch {
	case name == action.SessionTransition:
		return describeStep(data, report.Attachments, report.Call)
	case action.SessionFamily.Has(name):
		return words.Do + " session " + data.At("session").String()
	case words.Object == "":
		return name
	}

	// Name the action's subject if the data has one.
	for _, field := range []string{"agent_id", "name", "child", "owner"} {
		if subject := data.At(field).String(); subject != "" && words.BeforeName != "" {
			return words.Do + " " + words.BeforeName + " " + subject
		}
	}
	return words.Do + " " + words.Object
}

// describeStep describes a transition, with its arguments and description if the bundle has them. call is nil if the
// step is not a call.
func describeStep(data pci.Value, attachments []attachment.Attachment, call *certificate.Call) string {
	text := "a step"
	if call != nil {
		text = describeToolCall(data, call)
	}

	description, descriptionWithheld := textOf(data.At("meta", "description"), attachments)
	if description != "" {
		text += fmt.Sprintf(", described as %q", format.Truncate(description, format.ValueBytesMax))
	}

	// Every call moves its session to the state computing.
	place := "session " + data.At("session").String()
	if call == nil {
		place += ", to " + cmp.Or(data.At("to").String(), "computing")
	}

	text += " (" + place + ")"
	if descriptionWithheld {
		text += "; `bizra bundle --with-attachments` includes the description, unless it is private or erased"
	}
	return text
}

// describeToolCall formats a call with its arguments. If the bundle lacks them, it lists the amounts that the agent
// signed, and says why the arguments are missing.
func describeToolCall(data pci.Value, call *certificate.Call) string {
	if call.Arguments != "" {
		return format.Call(call.Tool, call.Arguments, format.ValueBytesMax)
	}

	text := format.Call(call.Tool, "", format.ValueBytesMax)
	for _, amount := range data.At("amounts").Fields() {
		millionths, _ := amount.Value.Int64() // the region records no other form
		text += fmt.Sprintf(", %s %s", format.Word(amount.Name), effect.FormatAmount(millionths))
	}

	switch {
	case call.Private:
		text += " (input kept on the agent's machine)"
	case data.At("input").Kind() != pci.NullKind:
		text += " (arguments not in this bundle)"
	}
	return text
}

// textOf returns the text of a field. withheld is true if the field is a digest whose attachment the bundle lacks.
func textOf(field pci.Value, attachments []attachment.Attachment) (text string, withheld bool) {
	digest, isDigest := attachment.ParseDigest(field)
	if !isDigest {
		return field.String(), false
	}

	for i := range attachments {
		if attachments[i].Sum() == digest.SHA256 {
			return attachments[i].Text, false
		}
	}
	return "", true
}
