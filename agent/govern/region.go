package govern

import (
	"slices"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/analysis"
)

// The region adds to what a proof declares: the effect that the constitution declares for the tool, and what the leader
// finds in the input without a disk. The guard adds the same before it decides, and signs the union. Otherwise a call
// could run, and then be denied.

// ruleDisclose takes the place of a rule's name if a call is denied because its input cannot be sent.
const ruleDisclose = "fate/disclose"

// folders is data.folders of a call.
type folders struct {
	Dir     string `json:"dir"`
	Home    string `json:"home"`
	Project string `json:"project"`
}

// disclosure is what the region gets of a call's input. The zero value is a private input.
type disclosure struct {
	input, folders string            // canonical JSON; folders may be ""
	masked         bool              // input has placeholders for secrets
	obstacle       string            // why the input cannot be sent
	demanded       bool              // the constitution's disclose selects the call
	analysis       *outcome.Analysis // as the leader will make it; nil for a private input
}

// asRegion decides whether the input of a call is sent, and returns the findings that the region will add.
func (j *Judge) asRegion(about *subject, findings []guard.Finding) (sent disclosure, added []guard.Finding) {
	if about.isMemory {
		return disclosure{}, nil
	}

	declared := j.inRegion.Tools.Find(about.Tool)
	evidence := effect.Evidence{Signed: guard.Effects(findings), Declared: declared, Complete: true}
	ifPrivate := effect.Call{Who: about.who, Tool: about.Tool, Effects: effect.Union(evidence.Signed, evidence.Added())}
	demanded := effect.AnySelects(j.policy.Disclose, ifPrivate)

	// A dry run counts only if the leader sees it.
	needed := demanded || (declared != nil && guard.IsDryRun(declared, analysis.Arguments(about.Args)))
	if needed || (j.policy.SendsInput && about.Tool != ToolModel) {
		sent = j.disclose(about, evidence.Signed, needed)
	}
	sent.demanded = demanded

	if sent.analysis != nil {
		evidence.Found = sent.analysis.Effects
		evidence.DryRun = sent.analysis.DryRun
	}
	for _, one := range evidence.Added() {
		added = append(added, guard.Finding{Effect: one})
	}
	return sent, added
}

// disclose prepares the input of a call for the region, and analyzes it as the leader will. An input with a secret is
// sent only if it is needed, and then masked.
func (j *Judge) disclose(about *subject, signed []effect.Effect, needed bool) disclosure {
	sent := disclosure{input: about.Args.Canonical()}
	if needed && len(sent.input) <= attachment.TextBytesMax {
		masked, _ := ParseInput(redact.MaskedInFull([]byte(sent.input))) // it was valid before
		sent.masked = masked.Canonical() != sent.input
		sent.input = masked.Canonical()
	}

	bytesMax := recordedBytesMax
	if needed {
		bytesMax = attachment.TextBytesMax
	}
	_, private := withoutMemories(about.Tool, analysis.Arguments(about.Args))
	if obstacle := obstacleTo(sent.input, bytesMax, private); obstacle != "" {
		return disclosure{obstacle: obstacle}
	}

	if about.folders != (folders{}) {
		places, _ := ParseInput(homefile.Marshal(about.folders)) // it has only strings
		if obstacleTo(places.Canonical(), recordedBytesMax/2, false) == "" {
			sent.folders = places.Canonical()
		}
	}

	sent.analysis = j.analyze(about, signed, &sent)
	switch {
	case sent.analysis == nil || sent.analysis.Gap == outcome.GapPrivate:
		return disclosure{obstacle: "has the form of a digest"}
	case needed && sent.analysis.Gap == outcome.GapUnreadable:
		return disclosure{obstacle: "is empty or unreadable"}
	case sent.masked && masksAmount(about.Args, sent.analysis.Amounts):
		return disclosure{obstacle: "has a secret"}
	case sent.masked && j.masksCondition(about, signed, &sent):
		return disclosure{obstacle: "has a secret in an argument that a rule reads"}
	}
	return sent
}

// analyze returns the leader's analysis of a disclosure.
func (j *Judge) analyze(about *subject, signed []effect.Effect, sent *disclosure) *outcome.Analysis {
	step := outbox.StepData{To: outbox.StateComputing, Tool: about.Tool, Effects: signed}
	sent.attachTo(&step)
	data, _ := ParseInput(step.Step().Data) // it was just encoded
	return j.analyzer().Analyze(data, step.Texts)
}

// masksCondition reports whether the leader would clear a condition only because of the masks. The region would then
// skip that rule, and not count the call toward its limit.
func (j *Judge) masksCondition(about *subject, signed []effect.Effect, sent *disclosure) bool {
	if len(sent.analysis.Cleared) == 0 {
		return false
	}

	unmasked := j.analyze(about, signed, &disclosure{input: about.Args.Canonical(), folders: sent.folders})
	return unmasked == nil || slices.ContainsFunc(sent.analysis.Cleared, func(id string) bool {
		return slices.Contains(unmasked.Held, id)
	})
}

// masksAmount reports whether the leader would miss an amount that the guard signs.
func masksAmount(args pci.Value, analyzed []outcome.Amount) bool {
	return slices.ContainsFunc(analyzed, func(found outcome.Amount) bool {
		amount, err := condition.Amount(args, found.Argument)
		return err == nil && amount != found.Millionths
	})
}

const obstacleSize = "does not fit into a proof"

// obstacleTo says why a text cannot be an attachment, or returns "". A private text may have the words of a memory.
func obstacleTo(text string, bytesMax int, private bool) string {
	switch {
	case private || (len(text) <= bytesMax && memoryMention().MatchString(text)):
		return "may have a memory"
	case len(text) > bytesMax:
		return obstacleSize
	case secret.Contains(text) || redact.NodeRefuses(text):
		return "has a secret"
	default:
		return ""
	}
}

// attachTo gives a step the input and the folders, which must not be private.
func (d *disclosure) attachTo(step *outbox.StepData) {
	step.Input = step.Attach(d.input)
	step.Folders = step.Attach(d.folders)

	step.Meta.Record = settings.RecordFull
	if d.masked {
		step.Meta.Record += ", with secrets masked"
	}
}

// applyFate applies what the FATE gate demands besides the rules: disclosure, a closed breaker and the SNR.
func (w *judgment) applyFate() {
	ruled := &w.ruled
	if ruled.sent.demanded && ruled.sent.input == "" {
		w.impose(effect.Rule{
			Name:     ruleDisclose,
			Decision: effect.Deny,
			Message: "The constitution demands this call's input, which cannot be sent because it " +
				ruled.sent.obstacle + ". Change the input, or divide the call.",
		})
	}

	facts := fate.Facts{
		BreakerOpen: w.about.breakerOpen,
		OnlyReads:   w.about.passesBreaker && effect.OnlyReads(ruled.Effects),
		ClaimedSNR:  1,
		MeasuredSNR: fate.NotMeasured,
	}
	if ruled.Targets.Rated() {
		facts.MeasuredSNR = fate.Value(ruled.Targets.SNR())
		facts.SNRExempt = effect.GovernOutsideTargets(w.judge.policy.Rules)
	}
	for _, rule := range facts.ApprovalRules(w.judge.policy.FateMin) {
		w.impose(rule)
	}
}

// impose applies a built-in rule to the call.
func (w *judgment) impose(rule effect.Rule) {
	decision := effect.Decision{Verdict: rule.Decision, Effect: -1}
	if rule.Decision == effect.Ask {
		decision.Asking = []int{0}
	}
	w.tighten([]effect.Rule{rule}, &decision, nil)
}
