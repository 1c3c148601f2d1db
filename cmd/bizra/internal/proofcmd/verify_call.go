package proofcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/bizra/bizra/cmd/bizra/internal/terminal"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// callReport says what is known about a tool call, and who established it.
type callReport struct {
	*certificate.Call

	// These are empty for the mere record of a call, which FATE did not score.
	Analysis  string          `json:"analysis"`
	Confirmed bool            `json:"analysis_confirmed"`
	Effects   []sourcedEffect `json:"effects"`
	Fate      *fate.Decision  `json:"fate"`

	differs bool // the local analysis contradicts the leader's
	gates   []describe.Gate
}

type sourcedEffect struct {
	Effect effect.Effect `json:"effect"`
	By     fate.Source   `json:"by"`
}

// verifyCall repeats the analysis of a tool call that FATE has scored. The result is nil for an entry without a call,
// and for a bundle that is not valid.
func verifyCall(found *certificate.BundleReport, doc *federation.Document) *callReport {
	if !found.Valid() || found.Call == nil {
		return nil
	}
	if found.Entry.Outcome.Fate == nil {
		return &callReport{Call: found.Call, Effects: []sourcedEffect{}}
	}

	// A bundle does not have the region's own rules.
	entry := found.Entry
	included, _ := constitution.ParseCanonical(found.Call.Constitution) // nil if it is missing or from a later release
	applied := cmp.Or(included, &doc.Constitution)
	policy := applied.Policy(nil)
	data := entry.Envelope.Payload.Data
	signedMicros := entry.Envelope.TimestampMicros()
	result, err := leaderanalysis.NewEngine().Replay(policy, data, found.Attachments, signedMicros, entry.Analysis)
	if err != nil {
		result = "NOT CONFIRMED: " + err.Error()
	}

	// Anyone can strip the constitution, and a match under other rules proves nothing.
	isMatch := result == leaderanalysis.Confirmed || result == leaderanalysis.OtherRules
	if isMatch && applied.PolicyHash() != found.Call.PolicyHash {
		result = "NOT CONFIRMED: the call's constitution is not in the bundle, or this version cannot read it"
	}

	out := &entry.Outcome
	details := out.Details

	// The line of the ethics gate must not name an approver whose signature was not verified.
	if verified := found.Approval != nil && found.Approval.Approver != ""; !verified && details.Ruling != nil {
		unnamed := *details.Ruling
		unnamed.Approver = "an approver whose signature is not in this bundle"
		unnamed.ApprovedBy = ""
		details.Ruling = &unnamed
	}

	report := &callReport{
		Call:      found.Call,
		Analysis:  result,
		Confirmed: result == leaderanalysis.Confirmed,
		Effects:   []sourcedEffect{},
		Fate:      out.Fate,
		differs:   leaderanalysis.IsDifferent(result),
		gates:     describe.Gates(out.Code, out.Reason, &details),
	}

	for _, signed := range effect.ReadList(pci.ReadObject(data)) {
		report.Effects = append(report.Effects, sourcedEffect{signed, fate.BySender})
	}
	for _, added := range out.Added {
		by := fate.ByRegion
		if entry.Analysis != nil && slices.Contains(entry.Analysis.Effects, added) {
			by = fate.ByLeader
		}
		report.Effects = append(report.Effects, sourcedEffect{added, by})
	}
	return report
}

// describeAnalysis says whether the leader's analysis was confirmed. It returns "" if c is nil or has none.
func (c *callReport) describeAnalysis() string {
	switch {
	case c == nil || c.Fate == nil:
		return ""
	case c.Analysis == leaderanalysis.Private:
		return "analysis " + c.Analysis
	default:
		return "analysis " + c.Analysis + " (other regions do not check inputs)"
	}
}

// writeTo prints the call's effects and gates, each with the party that established it.
func (c *callReport) writeTo(w io.Writer) {
	for _, listed := range c.Effects {
		fmt.Fprintf(w, "effect  %s [%s]\n", terminal.Escape(describe.EffectWithLabels(listed.Effect)), listed.By)
	}
	if len(c.Effects) == 0 {
		fmt.Fprintln(w, "effect  none declared or detected")
	}

	fmt.Fprintf(w, "gates   %s\n", describe.Fate(c.Fate))
	for _, gate := range c.gates {
		fmt.Fprintf(w, "        %s %-14s  %s [%s]\n", gate.Mark, gate.Name, terminal.Escape(gate.Text), gate.By)
	}
}
