package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// receiptPrinter prints receipts for a person.
type receiptPrinter struct {
	out   io.Writer
	width int
	brief bool              // one line for each accepted proof
	head  string            // replaces "accepted" in that line
	names *strings.Replacer // replaces the names of an envelope's fields by those of options
}

const (
	receiptWidthMax = 120
	gateIndent      = "             " // as wide as a gate's name and mark
)

// newReceiptPrinter returns a printer if out is a terminal, and otherwise nil.
func newReceiptPrinter(out io.Writer, options ...string) *receiptPrinter {
	if f, ok := fileOf(out); !ok || !isTerminal(f) {
		return nil
	}
	return &receiptPrinter{
		out:   out,
		width: min(cmp.Or(terminalWidth(out), receiptWidthMax), receiptWidthMax),
		names: strings.NewReplacer(options...),
	}
}

// write shows the way of a submission through the gates, up to the one that refused it.
func (p *receiptPrinter) write(o client.ProofResult, submission []byte) error {
	var b strings.Builder
	line := func(head, text string) {
		for _, part := range wrapped(visible(text), max(p.width-len(gateIndent)-2, narrowest)) {
			fmt.Fprintf(&b, "%-*s%s\n", len(gateIndent)+2, head, strings.TrimRight(part, " "))
			head = ""
		}
	}

	signed, _, _ := detached.Split(submission)
	env, err := pci.Decode(signed)
	switch r := o.Receipt; {
	case r == nil && o.Problem.Code == nil:
		line("undecided", o.Err().Error())
	case err != nil:
		line("invalid", cmp.Or(o.Err(), err).Error())
	case r == nil:
		line("denied", o.Err().Error())
	case p.brief && r.Accepted():
		line(cmp.Or(p.head, "accepted"), fmt.Sprintf("%s (entry %d)", subject(env), orZero(r.Index)))
	default:
		p.writeGates(r, env, line)
	}

	_, err = io.WriteString(p.out, b.String())
	return err
}

func (p *receiptPrinter) writeGates(receipt *client.Receipt, env *pci.Envelope, line func(head, text string)) {
	verdict := "accepted"
	stop := client.GateOf(receipt)
	if stop != "" {
		verdict = "denied"
	}

	// For an action outside sessions, these gates take the place of the step.
	if stop == client.GateGini || stop == client.GateMarket || stop == client.GateAction {
		stop = client.GateStep
	}

	line(verdict, fmt.Sprintf("%s, by %s", subject(env), env.Sender.AgentID))
	entry := entryOf(receipt, env)

	// The gates are in the same order as on the page Ledger.
	for _, name := range []string{"proof", "claims", "rules", "NTU", "FATE", "step", "budget", "license"} {
		gate := client.Gate(strings.ToLower(name))
		found := describe.Found(entry, gate).String()
		if gate != stop {
			if found != "" {
				line(fmt.Sprintf("  %-10s ✓", name), found)
			}
			continue
		}

		head := fmt.Sprintf("  %-10s ✗", name)
		if gate == client.GateFATE {
			line(head, found)
			head = ""
		}

		line(head, p.names.Replace(describe.Advice(receipt)))
		code := receipt.Name
		// Without an entry, the reason is a part of the message.
		if receipt.Index != nil {
			code += ", " + receipt.Reason
		}

		line("  code", code)
		break
	}

	writeRating(entry, line)
	line("  finality", finalityOf(receipt))
	line("  digest", receipt.Digest)
}

// subject says what a proof is about.
func subject(env *pci.Envelope) string {
	data := env.Payload.Data
	switch env.Payload.Action {
	case action.SessionOpen:
		return "opening of session " + data.At("session").String()
	case action.SessionTransition:
		way := ""
		word := " through "
		for _, state := range data.At("via").Elems() {
			way = way + word + state.String()
			word = " and "
		}
		return fmt.Sprintf("step of session %s%s to %s", data.At("session").String(), way, data.At("to").String())
	}

	if child, ok := data.Get("child"); ok && action.ChildFamily.Has(env.Payload.Action) {
		return env.Payload.Action + " of child " + child.String()
	}
	return env.Payload.Action
}

// writeRating shows the measured SNR of a call with targets, and the scores that explain why it is held.
func writeRating(e *client.Entry, line func(head, text string)) {
	if e.Receipt.Targets == nil {
		return
	}

	line("  snr", "measured "+e.Receipt.Targets.String())
	if e.Receipt.Fate != nil && client.GateOf(e.Receipt) == client.GateRules {
		line("  FATE", describe.Found(e, client.GateFATE).String())
	}
}

// entryOf returns the parts of a proof that the gates judge.
func entryOf(r *client.Receipt, env *pci.Envelope) *client.Entry {
	data := env.Payload.Data
	e := &client.Entry{
		Receipt: r,
		To:      data.At("to").String(),
		Claims:  &client.Claims{SNR: env.Metadata.SNRScore, Ihsan: env.Metadata.IhsanScore},
		Sent:    &client.Sent{Effects: effect.ReadList(pci.ReadObject(data))},
	}
	e.Claims.ReadResource(data)
	return e
}

func finalityOf(r *client.Receipt) string {
	if r.Index == nil {
		return "none: the ledger has no entry for it"
	}

	where := "on a majority of its voters' disks"
	switch r.Finality {
	case client.FinalityAttested:
		where = "executed and signed by a quorum of the regions"
	case client.FinalityRoot:
		where = "attested, and anchored up to the root of the tree"
	}

	text := fmt.Sprintf("%s: entry %d of region %s, %s", r.Finality, *r.Index, r.Region, where)
	if !r.Accepted() {
		text = fmt.Sprintf("%s: entry %d of region %s records the denial", r.Finality, *r.Index, r.Region)
	}
	if r.Repeated {
		text += "; this repeats an earlier submission"
	}
	return text
}
