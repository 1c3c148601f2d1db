// Package describe renders tool calls, effects and receipts as English text, so that the web UI and the command line
// use the same wording. Start with [CallFacts] for a tool call, and [Gates] for a receipt.
//
// It does not escape text for HTML or a terminal. The caller must do that.
package describe

import (
	"fmt"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// NotReported is displayed for a call that may have run but has no reported result.
const NotReported = "not reported"

// Result returns the display text for a [wire.Call.Result].
func Result(result string) string {
	if result == wire.ResultUnknown {
		return NotReported
	}
	return result
}

// Effect describes an effect without its labels: "deletes all data".
func Effect(e effect.Effect) string {
	e.Labels = ""
	return EffectWithLabels(e)
}

// EffectWithLabels describes an effect with its labels: "deletes all data in production".
func EffectWithLabels(e effect.Effect) string {
	verb, rest, _ := strings.Cut(e.String(), " ")
	return verb + "s " + rest
}

// EffectInfinitive describes an effect for use after words such as "would": "delete all data in production
// permanently".
func EffectInfinitive(e effect.Effect) string {
	text := e.String()
	if e.Lost && e.Does == effect.Delete {
		text += " permanently"
	}
	return text
}

// Gap describes the records missing from a machine, as in "records 4 to 7 are missing".
func Gap(gap outcome.RecordGap) string {
	switch gap.Last {
	case gap.First:
		return fmt.Sprintf("record %d is missing", gap.First)
	case 0:
		return fmt.Sprintf("numbering restarted, so records from %d onward may be missing", gap.First)
	}
	return fmt.Sprintf("records %d to %d are missing", gap.First, gap.Last)
}
