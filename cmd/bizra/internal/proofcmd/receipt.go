package proofcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// receiptPrinter prints receipts for a person.
type receiptPrinter struct {
	out   io.Writer
	width int
	brief bool              // one line for each accepted proof
	names *strings.Replacer // replaces the names of an envelope's fields by those of options

	advise func(*outcome.Receipt) string // adds to the message of a denial; may be nil
}

const (
	receiptWidthMax = 120
	subjectBytesMax = 60 // of the input in a receipt's first line
)

// newReceiptPrinter returns a printer if out is a terminal, and otherwise nil.
func newReceiptPrinter(out io.Writer, options ...string) *receiptPrinter {
	if f, ok := terminal.File(out); !ok || !terminal.IsTerminal(f) {
		return nil
	}
	return &receiptPrinter{
		out:   out,
		width: min(cmp.Or(terminal.Width(out), receiptWidthMax), receiptWidthMax),
		names: strings.NewReplacer(options...),
	}
}

// write shows what the gates found in a submission, and why one denied it.
func (p *receiptPrinter) write(o wire.ProofResult, submission []byte) error {
	var b strings.Builder
	line := func(head, text string) {
		indent := utf8.RuneCountInString(head)
		for _, part := range terminal.Wrap(terminal.Escape(text), max(p.width-indent, terminal.TextWidthMin)) {
			fmt.Fprintf(&b, "%-*s%s\n", indent, head, strings.TrimRight(part, " "))
			head = ""
		}
	}

	signed, texts, _ := attachment.Split(submission)
	env, err := pci.Decode(signed)
	switch r := o.Receipt; {
	case r == nil && o.Problem.Code == nil:
		line("undecided  ", o.Err().Error())
	case err != nil:
		line("invalid  ", cmp.Or(o.Err(), err).Error())
	case r == nil:
		line("denied  ", o.Err().Error())
	default:
		p.writeReceipt(r, &client.Proof{Envelope: env, Attachments: texts}, line)
	}

	_, err = io.WriteString(p.out, b.String())
	return err
}

func (p *receiptPrinter) writeReceipt(receipt *outcome.Receipt, proof *client.Proof, line func(head, text string)) {
	verdict := "denied  "
	if receipt.Accepted() {
		verdict = "accepted  "
	}
	title := subject(proof)
	if receipt.Index != nil {
		title += fmt.Sprintf("    entry %d", *receipt.Index)
	}

	line(verdict, title)
	if p.brief && receipt.Accepted() {
		return
	}
	if receipt.Fate != nil && receipt.Accepted() {
		line("  ", describe.Fate(receipt.Fate))
	}

	claims := &wire.Claims{SNR: proof.Metadata.SNRScore, Ihsan: proof.Metadata.IhsanScore}
	claims.ReadResource(proof.Payload.Data)
	for _, gate := range describe.EntryGates(&wire.Entry{Receipt: receipt, Claims: claims}) {
		// Without an entry, the reason is a part of the message.
		if receipt.Index == nil {
			gate.Text = receipt.Name
		}
		if receipt.Accepted() || gate.Mark == describe.Failed {
			line(callview.GateLabel(gate.Mark.String(), gate.Name), gate.Text)
		}
	}

	if !receipt.Accepted() {
		line(callview.GateLabel(" ", "why"), p.why(receipt))
	}
	if !receipt.Accepted() && receipt.Index != nil {
		line(callview.GateLabel(" ", "code"), receipt.Name+", "+receipt.Reason)
	}
	line(callview.GateLabel(" ", "finality"), describe.Finality(receipt))
}

func (p *receiptPrinter) why(denial *outcome.Receipt) string {
	text := strings.TrimSpace(p.names.Replace(denial.Message))
	if p.advise != nil {
		text += " " + p.advise(denial)
	}
	return strings.TrimSpace(text)
}

// callText returns the tool of a call, and the beginning of its input unless that is private.
func callText(proof *client.Proof) string {
	tool := cmp.Or(proof.Payload.Data.At("tool").String(), "a call without a tool")
	input := proof.Payload.Data.At("input")
	if digest, isDetached := attachment.ParseDigest(input); isDetached {
		at := slices.IndexFunc(proof.Attachments, func(t attachment.Text) bool { return t.Sum() == digest.SHA256 })
		if at < 0 {
			return tool
		}
		input, _ = pci.Parse([]byte(proof.Attachments[at].Text), pci.Limits{}) // null if it is not JSON
	}

	if command := wire.CommandOf(tool, input); command != "" {
		return fmt.Sprintf("%s %q", tool, format.Truncate(command, subjectBytesMax))
	}
	if input.Kind() == pci.NullKind {
		return tool
	}
	return tool + " " + format.Truncate(input.Canonical(), subjectBytesMax)
}

// subject says what a proof is about.
func subject(proof *client.Proof) string {
	data := proof.Payload.Data
	payload := client.Payload{Action: proof.Payload.Action, Data: data}
	switch {
	case payload.IsCall():
		return callText(proof)
	case payload.Action == action.SessionOpen:
		return "open session " + payload.Session()
	case payload.Action == action.SessionTransition:
		return fmt.Sprintf("move session %s to %s", payload.Session(), data.At("to").String())
	}

	if child, ok := data.Get("child"); ok && action.ChildFamily.Has(payload.Action) {
		return payload.Action + " of child " + child.String()
	}
	return payload.Action
}
