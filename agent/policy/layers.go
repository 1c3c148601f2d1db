package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/protocol/attachment"
)

// A call is first evaluated by the rules that the region applies too, and only that goes into its proof. Then each
// layer of this machine may make the verdict stricter.

// subject is what the rules know about a call, beside its effects.
type subject struct {
	condition.Facts
	who     *effect.Who
	project string                         // root folder; "" has no layer
	fits    func(*effect.Rule, int64) bool // see [Environment.Fits]

	folders       folders // zero for a model call
	perTurn       bool    // see [Call.PerTurn]
	breakerOpen   bool
	passesBreaker bool // the breaker is open, but the call only reads
	isMemory      bool // the region does not analyze memory.store

	ofSDK bool                                         // see [origin.Call.FromSDK]
	rate  func([]origin.Target) (origin.Rating, error) // may be nil
}

// evaluation is the work on one decision.
type evaluation struct {
	evaluator *Evaluator
	about     *subject
	examine   func(*guard.Guard) []guard.Finding
	ruled     Ruling

	evaluations map[condition.Share]*condition.Evaluation
	holds       map[effect.Condition]bool
	problems    map[string]string // by the name of a rule
}

// byAllLayers decides about a call. examine returns its findings again, with the labels of another guard.
func (e *Evaluator) byAllLayers(
	about *subject, findings []guard.Finding, targets effect.Targets, examine func(*guard.Guard) []guard.Finding,
) Ruling {
	work := &evaluation{
		evaluator:   e,
		about:       about,
		examine:     examine,
		evaluations: map[condition.Share]*condition.Evaluation{},
		holds:       map[effect.Condition]bool{},
		problems:    map[string]string{},
	}

	sent, added := e.asRegion(about, findings)
	work.ruled = Ruling{
		Verdict: effect.Allow,
		Policy:  e.policy.Hash,
		Targets: targets,
		Sent:    sent,
		Project: about.project,
		Tier:    e.tierFor(about.perTurn),
	}
	work.ruled.NeedsLicense = !about.isMemory && e.inRegion.Tools.FindResource(about.Tool).Quantity > 0
	work.applyShared(append(slices.Clip(findings), added...))

	if floor := e.policy.Floor; floor != nil {
		before := work.ruled.Verdict
		work.apply(floor.Rules, examine(newGuard(floor.Labels)), effect.Ask)
		if work.ruled.Verdict != before {
			work.ruled.Policy = floor.Hash
		}
	}
	work.applyLocal(e.policy.Person, effect.Ask)

	if work.ruled.Verdict != effect.Deny {
		work.applyLocal(e.policy.ProjectLayer(about.project), effect.Deny)
	}

	work.applyFate()
	return work.ruled
}

// applyShared applies the rules of the federation and the region.
func (ev *evaluation) applyShared(findings []guard.Finding) {
	rules := ev.evaluator.policy.Rules
	ruled := &ev.ruled
	ruled.Effects = guard.Effects(findings)
	ruled.Findings = findings
	if len(findings) > 0 {
		ruled.Main = &findings[0].Effect
	}
	ev.apply(rules, findings, effect.Ask)

	// A proof has room for a limited number of effects, and the region decides by those. That may be stricter.
	inProof := ev.decide(rules, ruled.Effects)
	ev.tighten(rules, &inProof, nil)
	ruled.Shared = inProof.Verdict
	ruled.Forbidden = inProof.Forbidden

	for _, i := range inProof.Trials {
		ruled.Trials = append(ruled.Trials, &rules[i])
	}
	for _, i := range inProof.Counted {
		rule := &rules[i]
		// Otherwise the call would be denied while the region is unreachable, although the region would only hold it.
		if slices.Contains(inProof.Guessed, i) {
			rule = new(rules[i])
			rule.Decision = effect.Ask
		}
		ev.count(rule)
	}
	for when, holds := range ev.holds {
		if !holds {
			ruled.Cleared = append(ruled.Cleared, when.ID)
		}
	}
	slices.Sort(ruled.Cleared)
	ruled.ClearedByTime = slices.ContainsFunc(rules, ev.isClearedByTime)
}

// isClearedByTime reports whether an enforced rule depends on the time at which the call's proof is signed.
func (ev *evaluation) isClearedByTime(rule effect.Rule) bool {
	// With a private input, the region takes this machine's word.
	analysis := ev.ruled.Sent.analysis
	if analysis == nil || rule.Trial {
		return false
	}

	id := rule.When.ID
	isClearedByBoth := slices.Contains(ev.ruled.Cleared, id) && slices.Contains(analysis.Cleared, id)
	return isClearedByBoth && ev.evaluator.conditions.ReadsNow(rule.When.Text)
}

// count notes that the call counts toward the limit of a rule.
func (ev *evaluation) count(rule *effect.Rule) {
	ev.ruled.Counted = append(ev.ruled.Counted, rule)

	amount, err := ev.amountFor(&rule.Above)
	if err != nil || rule.Above.Sum == "" {
		return
	}
	if ev.ruled.Amounts == nil {
		ev.ruled.Amounts = map[string]int64{}
	}
	ev.ruled.Amounts[rule.Above.Sum] = amount
}

// applyLocal applies the layer of a person or a project, which may be nil.
func (ev *evaluation) applyLocal(layer *constitution.Layer, mildest effect.Verdict) {
	if layer == nil {
		return
	}

	addsPatterns := false
	for _, patterns := range layer.Labels {
		addsPatterns = addsPatterns || len(patterns) > 0
	}
	if !addsPatterns {
		ev.apply(layer.Rules, ev.ruled.Findings, mildest)
		return
	}

	// A further pattern of a label also counts for the rules of the federation and the region.
	shared := ev.evaluator.policy
	all := constitution.Stack(&constitution.Layer{Labels: shared.Labels, Rules: shared.Rules}, layer)
	ev.apply(all.Rules, ev.examine(newGuard(all.Labels)), mildest)
}

// apply applies rules to findings. It ignores a verdict below mildest.
func (ev *evaluation) apply(rules []effect.Rule, findings []guard.Finding, mildest effect.Verdict) {
	effects := make([]effect.Effect, len(findings))
	for i := range findings {
		effects[i] = findings[i].Effect
	}

	if decision := ev.decide(rules, effects); !mildest.Stricter(decision.Verdict) {
		ev.tighten(rules, &decision, findings)
	}
}

func (ev *evaluation) decide(rules []effect.Rule, effects []effect.Effect) effect.Decision {
	call := effect.Call{Who: ev.about.who, Tool: ev.about.Tool, Effects: effects, Clears: ev.clears, Fits: ev.fits}
	return effect.Decide(rules, call)
}

// tighten adds the rules that ask, and takes over a stricter verdict. findings is nil for the effects of a proof.
func (ev *evaluation) tighten(rules []effect.Rule, decision *effect.Decision, findings []guard.Finding) {
	ruled := &ev.ruled
	for _, i := range decision.Asking {
		isSame := func(other *effect.Rule) bool { return settings.SameRule(other, &rules[i]) }
		if !slices.ContainsFunc(ruled.Asking, isSame) {
			ruled.Asking = append(ruled.Asking, &rules[i])
		}
	}
	if !decision.Verdict.Stricter(ruled.Verdict) {
		return
	}

	rule := &rules[decision.Rule]
	ruled.Verdict = decision.Verdict
	ruled.Rule = rule.Name
	ruled.Problem = ev.problems[rule.Name]
	ruled.Part = ""

	message := rule.Message
	if decision.Conflict > 0 {
		message = effect.ExplainConflict(rule.Name, rules[decision.Conflict].Name)
	}
	if decision.Effect >= 0 && findings != nil {
		finding := &findings[decision.Effect]
		ruled.Part = finding.Part
		ruled.Main = &finding.Effect
		message = cmp.Or(finding.Advice, message)
		if rule.Decision == effect.Deny && decision.Verdict == effect.Ask {
			message = "This is a heuristic match, so the call can be approved. " + message
		}
	}
	ruled.Message = strings.TrimSpace(message + " " + ruled.Problem)
}

// clears evaluates the condition of a rule, once for a call.
func (ev *evaluation) clears(rule *effect.Rule) bool {
	if holds, known := ev.holds[rule.When]; known {
		return !holds
	}

	holds, err := ev.evaluationFor(rule).Evaluate(rule.When.Text)

	// The leader has no disk, so a condition can hold there although it does not here.
	if analyzed := ev.ruled.Sent.analysis; analyzed != nil && slices.Contains(analyzed.Held, rule.When.ID) {
		holds = true
	}

	ev.holds[rule.When] = holds
	if err != nil {
		// The error is quoted, because it may repeat the words of a model or of a project's file.
		shown := redact.OneLine(secret.Mask(err.Error()), redact.QuoteBytesMax)
		shown = strings.ReplaceAll(shown, "`", "'")
		ev.problems[rule.Name] = "The rule applies because its condition could not be evaluated: `" + shown + "`."
	}
	return !holds
}

// projectTimeMax limits the time for a project's conditions. An agent CLI may go on if an answer takes too long.
const projectTimeMax = 2 * time.Second

func (ev *evaluation) evaluationFor(rule *effect.Rule) *condition.Evaluation {
	share := condition.ShareOf(rule)

	switch {
	case ev.evaluations[share] != nil:
	case share.Layer == effect.ProjectLayer:
		ev.evaluations[share] = ev.evaluator.conditions.Begin(factsForProject(&ev.about.Facts))
		ev.evaluations[share].Deadline = time.Now().Add(projectTimeMax)
	default:
		ev.evaluations[share] = ev.evaluator.conditions.Begin(&ev.about.Facts)
	}
	return ev.evaluations[share]
}

// factsForProject leaves only the call itself. Otherwise denials could tell a hostile project the rest, bit by bit.
func factsForProject(all *condition.Facts) *condition.Facts {
	hidden := func() ([]condition.EarlierCall, error) {
		return nil, errors.New("project rules can't read earlier calls")
	}
	return &condition.Facts{Tool: all.Tool, Args: all.Args, Now: all.Now, Programs: all.Programs, Earlier: hidden}
}

// fits reports whether the call can be within a rule's limit. Only the region knows how much of that is used.
func (ev *evaluation) fits(rule *effect.Rule) bool {
	limit := &rule.Above
	amount, err := ev.amountFor(limit)
	switch {
	case err != nil:
		ev.problems[rule.Name] = fmt.Sprintf("The rule applies because this call can't be counted toward its limit: "+
			"%v.", err)
	case amount > limit.Most:
		ev.problems[rule.Name] = fmt.Sprintf("This call alone exceeds the limit of %s per %s.",
			effect.FormatAmount(limit.Most), limit.Per)
	case !ev.evaluator.regionCounts(rule):
		ev.problems[rule.Name] = "The rule applies because the region no longer tracks its limit."
	default:
		return ev.about.fits == nil || ev.about.fits(rule, amount)
	}
	return false
}

// amountFor returns what the call counts toward a limit, in millionths.
func (ev *evaluation) amountFor(limit *effect.Limit) (int64, error) {
	if limit.Sum == "" {
		return effect.AmountUnit, nil
	}
	return condition.Amount(ev.about.Args, limit.Sum)
}

// regionCounts is false for a limit that only [settings.Policy.Floor] has.
func (e *Evaluator) regionCounts(rule *effect.Rule) bool {
	isSame := func(other effect.Rule) bool { return settings.SameRule(&other, rule) }
	return e.policy.Floor == nil || slices.ContainsFunc(e.policy.Rules, isSame)
}

// applyFate applies what the FATE gate demands besides the rules: Disclosure, a closed breaker and the SNR.
func (ev *evaluation) applyFate() {
	ruled := &ev.ruled
	if ruled.Sent.demanded && ruled.Sent.Input == "" {
		obstacle := ruled.Sent.Obstacle
		if obstacle == ObstacleSize {
			obstacle = fmt.Sprintf("exceeds the limit of %d KiB", attachment.TextBytesMax>>10)
		}

		ev.impose(effect.Rule{
			Name:     ruleDisclose,
			Decision: effect.Deny,
			Message: "The constitution requires this call's input, which can't be sent because it " +
				obstacle + ". Change the input or split the call. " +
				"An operator can exempt the tool with `unless_tool` under `disclose`.",
		})
	}

	facts := fate.Facts{
		BreakerOpen: ev.about.breakerOpen,
		OnlyReads:   ev.about.passesBreaker && effect.OnlyReads(ruled.Effects),
		ClaimedSNR:  1,
		MeasuredSNR: fate.NotMeasured,
	}
	if ruled.Targets.Rated() {
		facts.MeasuredSNR = fate.Value(ruled.Targets.SNR())
		facts.SNRExempt = effect.HasOriginRule(ev.evaluator.policy.Rules)
	}
	for _, rule := range facts.ApprovalRules(ev.evaluator.policy.FateMin) {
		ev.impose(rule)
	}
}

// impose applies a built-in rule to the call.
func (ev *evaluation) impose(rule effect.Rule) {
	decision := effect.Decision{Verdict: rule.Decision, Effect: -1}
	if rule.Decision == effect.Ask {
		decision.Asking = []int{0}
	}
	ev.tighten([]effect.Rule{rule}, &decision, nil)
}
