package proofcmd

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/callview"
	"github.com/bizra/bizra/cmd/bizra/internal/suggest"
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
	cmd   *cobra.Command // its flags complete the commands that a receipt suggests
	out   io.Writer
	width int
	brief bool              // one line for each accepted proof
	names *strings.Replacer // replaces the names of an envelope's fields by those of options
}

const (
	receiptWidthMax = 120
	subjectBytesMax = 60 // of each argument in a receipt's first line
)

// newReceiptPrinter returns a printer if standard output is a terminal, and otherwise nil.
func newReceiptPrinter(cmd *cobra.Command, options ...string) *receiptPrinter {
	out := cmd.OutOrStdout()
	if f, ok := terminal.File(out); !ok || !terminal.IsTerminal(f) {
		return nil
	}
	return &receiptPrinter{
		cmd:   cmd,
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
		for _, part := range terminal.WrapProse(terminal.Escape(text), max(p.width-indent, terminal.TextWidthMin)) {
			fmt.Fprintf(&b, "%-*s%s\n", indent, head, part)
			head = ""
		}
	}

	signed, attachments, _ := attachment.Split(submission)
	env, err := pci.Decode(signed)
	switch r := o.Receipt; {
	case r == nil && o.Problem.Code == nil:
		line("undecided  ", o.Err().Error())
	case err != nil:
		line("invalid  ", cmp.Or(o.Err(), err).Error())
	case r == nil:
		line("denied  ", o.Err().Error())
	default:
		p.writeReceipt(r, &client.Proof{Envelope: env, Attachments: attachments}, &b, line)
	}

	_, err = io.WriteString(p.out, b.String())
	return err
}

func (p *receiptPrinter) writeReceipt(
	receipt *outcome.Receipt, proof *client.Proof, w io.Writer, line func(head, text string),
) {
	title := describeProof(proof)
	if receipt.Index != nil {
		title += fmt.Sprintf("    entry %d", *receipt.Index)
	}

	line(outcome.Status(receipt.Code, receipt.Verdict)+"  ", title)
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

	if why := p.explainDenial(receipt); why != "" {
		line(callview.GateLabel(" ", "why"), why)
	}
	if receipt.Verdict == outcome.Recorded || (receipt.Allowed() && receipt.HasUnknownTool()) {
		line(callview.GateLabel(" ", "note"), receipt.Message)
	}
	if name := requestName(receipt, proof.Envelope); name != "" {
		fmt.Fprintln(w, callview.GateLabel(" ", "approve")+suggest.WithFlags(p.cmd, "bizra approve "+name))
	}
	if !receipt.Accepted() && receipt.Index != nil {
		line(callview.GateLabel(" ", "code"), receipt.Name+", "+receipt.Reason)
	}
	line(callview.GateLabel(" ", "finality"), describe.Finality(receipt))
}

// explainDenial returns "" for an accepted proof, and for a rule without a message.
func (p *receiptPrinter) explainDenial(denial *outcome.Receipt) string {
	if denial.Accepted() {
		return ""
	}

	// The line of the ethics gate has named the rule.
	text := denial.Message
	if denial.Ruling != nil && denial.Fate != nil {
		text = strings.TrimPrefix(text, denial.Ruling.Announce())
	}

	return suggest.Complete(p.cmd, strings.TrimSpace(p.names.Replace(text)))
}

// requestName returns the name of the request for which a call is held, or "".
func requestName(receipt *outcome.Receipt, proof *pci.Envelope) string {
	request, isRequest := attachment.ParseDigest(proof.Payload.Data.At("request"))
	if !isRequest || receipt.Verdict != outcome.Held || receipt.Ruling == nil {
		return ""
	}
	return wire.RequestName(hex.EncodeToString(request.SHA256[:]), receipt.Ruling.Request)
}

// callText returns the tool of a call, and the beginning of each argument unless they are private.
func callText(proof *client.Proof) string {
	data := proof.Payload.Data
	input := data.At("input")

	arguments := ""
	if attached := attachment.Find(proof.Attachments, input); attached != nil {
		arguments = attached.Text
	} else if input.Kind() != pci.NullKind && !attachment.IsPrivate(input) && attachment.DigestsIn(input) == nil {
		arguments = input.Canonical()
	}
	return format.Call(data.At("tool").String(), arguments, subjectBytesMax)
}

// describeProof says what a proof is about.
func describeProof(proof *client.Proof) string {
	data := proof.Payload.Data
	payload := client.Payload{Action: proof.Payload.Action, Data: data}
	switch {
	case payload.IsCall(), data.At("tool").String() != "":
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
