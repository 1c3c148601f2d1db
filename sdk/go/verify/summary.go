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

// keyedDigest matches what the guard signs in place of an input that it does not share.
var keyedDigest = regexp.MustCompile(`^\{"digest":"[0-9a-f]+","ref":"[0-9a-f]+"\}$`)

// Summary says for people what a valid bundle proves. What contains words that the proof's sender has chosen, so
// escape it before you print it.
type Summary struct {
	Who    string `json:"who"`    // the sender of the proof
	What   string `json:"what"`   // the region's verdict, and what the sender has signed
	When   string `json:"when"`   // by the region's clock, and the position in its ledger
	Signed string `json:"signed"` // the regions in the certificate

	// Approver is the agent_id of who signed the approval that the proof has used. The regions have checked it.
	Approver string `json:"approver,omitempty"`
}

// Summarize returns what a bundle proves, or nil if it is not valid.
func Summarize(report *certificate.BundleReport) *Summary {
	if !report.Valid() {
		return nil
	}

	entry := report.Entry
	at := time.UnixMilli(entry.ClockMillis()).UTC().Format(time.DateTime)
	summary := &Summary{
		When:   fmt.Sprintf("%s UTC, as entry %d of region %s", at, entry.Index, entry.Region),
		Signed: "by region " + entry.Region + " alone",
	}
	if len(report.Cosigners) > 0 {
		summary.Signed = fmt.Sprintf("by region %s, and by %s, which replayed the entry",
			entry.Region, format.List(report.Cosigners))
	}

	proof := entry.Envelope
	if proof == nil {
		summary.Who = "region " + entry.Region + " itself"
		summary.What = fmt.Sprintf("an entry of the kind %s", entry.Kind)
		return summary
	}

	// The verdict comes first, so that no text of the sender can pass for it.
	verdict := "accepted"
	if entry.Outcome.Code != pci.Success {
		verdict = "DENIED (" + entry.Outcome.Reason + ")"
	} else if proof.Payload.Action == action.SessionTransition && entry.Outcome.Fate == nil {
		verdict = "recorded, not judged"
	} else if ruling := entry.Outcome.Ruling; ruling != nil {
		verdict += approval(ruling)
		summary.Approver = ruling.Approver
	}

	summary.Who = fmt.Sprintf("%s, with key %.8x…", proof.Sender.AgentID, proof.Sender.PublicKey)
	summary.What = verdict + ": " + request(proof, report.Attachments)
	return summary
}

// approval says who has let an accepted proof pass. It reads only the outcome, which the sender cannot choose.
func approval(ruling *outcome.RuleDecision) string {
	rule := ""
	if ruling.Rule != "" {
		rule = " (rule " + ruling.Rule + ")"
	}

	signer := strconv.Quote(ruling.Approver)
	if ruling.ApprovedBy != "" {
		signer = fmt.Sprintf("%q as %q", ruling.ApprovedBy, ruling.Approver)
	}

	switch ruling.Approval {
	case outcome.ApprovalSigned:
		return ", approved by " + signer + rule
	case outcome.ApprovalStanding:
		return ", under a standing approval by " + signer + rule
	case outcome.ApprovalClick:
		return ", after a click that nobody signed" + rule
	}
	return ""
}

// request says what a proof asks for.
func request(proof *pci.Envelope, texts []attachment.Text) string {
	name := proof.Payload.Action
	data := proof.Payload.Data
	words := action.Of(name).Words

	switch {
	case name == action.SessionTransition:
		return step(data, texts)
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

// step says what a transition does, with its input and description if the bundle has them.
func step(data pci.Value, texts []attachment.Text) string {
	says := cmp.Or(data.At("tool").String(), "a step")

	beforeInput := ""
	for _, amount := range data.At("amounts").Fields() {
		millionths, _ := amount.Value.Int64() // the region records no other form
		says += fmt.Sprintf(", %s %s", amount.Name, effect.FormatAmount(millionths))
		beforeInput = ", with"
	}

	input, inputWithheld := textOf(data.At("input"), texts)
	switch {
	case keyedDigest.MatchString(input):
		says += ", whose input stayed on the agent's machine"
	case input != "":
		says += fmt.Sprintf("%s %q", beforeInput, format.Truncate(commandOf(input), textBytesMax))
	}

	description, descriptionWithheld := textOf(data.At("meta", "description"), texts)
	if description != "" {
		says += fmt.Sprintf(", described as %q", format.Truncate(description, textBytesMax))
	}

	to := cmp.Or(data.At("to").String(), "computing")
	says += fmt.Sprintf(" (session %s, to %s)", data.At("session").String(), to)
	if inputWithheld || descriptionWithheld {
		says += "; `bizra bundle --texts` adds its texts, unless they were private or are erased"
	}
	return says
}

// textOf returns the text of a field. withheld is true if the field is a digest whose text the bundle lacks.
func textOf(field pci.Value, texts []attachment.Text) (text string, withheld bool) {
	digest, isDigest := attachment.ParseDigest(field)
	if !isDigest && field.Kind() == pci.ObjectKind {
		return string(field.AppendCanonical(nil)), false
	}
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
