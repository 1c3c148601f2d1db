package govern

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
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/guard/secret"
)

// A call is first judged by the rules that the region applies too, and only that goes into its proof. Then each layer
// of this machine may make the verdict stricter.

// subject is what the rules know about a call, beside its effects.
type subject struct {
	condition.Facts
	who     *effect.Who
	project string                         // root folder; "" has no layer
	fits    func(*effect.Rule, int64) bool // see [Machine.Fits]

	folders       folders // zero for a model call
	perTurn       bool    // see [Call.PerTurn]
	breakerOpen   bool
	passesBreaker bool // the breaker is open, but the call only reads
	isMemory      bool // the region does not analyze memory.store

	ofSDK bool                                         // see [origin.Call.FromSDK]
	rate  func([]origin.Target) (origin.Rating, error) // may be nil
}

// judgment is the work on one decision.
type judgment struct {
	judge   *Judge
	about   *subject
	examine func(*guard.Guard) []guard.Finding
	ruled   RuleDecision

	evaluations map[condition.Share]*condition.Evaluation
	holds       map[effect.Condition]bool
	problems    map[string]string // by the name of a rule
}

// byAllLayers decides about a call. examine returns its findings again, with the labels of another guard.
func (j *Judge) byAllLayers(
	about *subject, findings []guard.Finding, targets effect.Targets, examine func(*guard.Guard) []guard.Finding,
) RuleDecision {
	work := &judgment{
		judge:       j,
		about:       about,
		examine:     examine,
		evaluations: map[condition.Share]*condition.Evaluation{},
		holds:       map[effect.Condition]bool{},
		problems:    map[string]string{},
	}

	sent, added := j.asRegion(about, findings)
	work.ruled = RuleDecision{
		Verdict: effect.Allow,
		Policy:  j.policy.Hash,
		Targets: targets,
		sent:    sent,
		tier:    j.tierFor(about.perTurn),
	}
	work.applyShared(append(slices.Clip(findings), added...))

	if floor := j.policy.Floor; floor != nil {
		before := work.ruled.Verdict
		work.apply(floor.Rules, examine(newGuard(floor.Labels)), effect.Ask)
		if work.ruled.Verdict != before {
			work.ruled.Policy = floor.Hash
		}
	}
	work.applyLocal(j.policy.Person, effect.Ask)

	if work.ruled.Verdict != effect.Deny {
		work.applyLocal(j.policy.ProjectLayer(about.project), effect.Deny)
	}

	work.applyFate()
	return work.ruled
}

// applyShared applies the rules of the federation and the region.
func (w *judgment) applyShared(findings []guard.Finding) {
	rules := w.judge.policy.Rules
	ruled := &w.ruled
	ruled.Effects = guard.Effects(findings)
	ruled.findings = findings
	if len(findings) > 0 {
		ruled.Main = &findings[0].Effect
	}
	w.apply(rules, findings, effect.Ask)

	// A proof has room for a limited number of effects, and the region decides by those. That may be stricter.
	inProof := w.decide(rules, ruled.Effects)
	w.tighten(rules, &inProof, nil)
	ruled.Shared = inProof.Verdict
	ruled.Forbidden = inProof.Forbidden

	for _, i := range inProof.Trials {
		ruled.Trials = append(ruled.Trials, &rules[i])
	}
	for _, i := range inProof.Counted {
		w.count(&rules[i])
	}
	for when, holds := range w.holds {
		if !holds {
			ruled.Cleared = append(ruled.Cleared, when.ID)
		}
	}
	slices.Sort(ruled.Cleared)
}

// count notes that the call counts toward the limit of a rule.
func (w *judgment) count(rule *effect.Rule) {
	w.ruled.Counted = append(w.ruled.Counted, rule)

	amount, err := w.amountFor(&rule.Above)
	if err != nil || rule.Above.Sum == "" {
		return
	}
	if w.ruled.Amounts == nil {
		w.ruled.Amounts = map[string]int64{}
	}
	w.ruled.Amounts[rule.Above.Sum] = amount
}

// applyLocal applies the layer of a person or a project, which may be nil.
func (w *judgment) applyLocal(layer *constitution.Layer, mildest effect.Verdict) {
	if layer == nil {
		return
	}

	addsPatterns := false
	for _, patterns := range layer.Labels {
		addsPatterns = addsPatterns || len(patterns) > 0
	}
	if !addsPatterns {
		w.apply(layer.Rules, w.ruled.findings, mildest)
		return
	}

	// A further pattern of a label also counts for the rules of the federation and the region.
	all := constitution.Stack(&constitution.Layer{Labels: w.judge.policy.Labels, Rules: w.judge.policy.Rules}, layer)
	w.apply(all.Rules, w.examine(newGuard(all.Labels)), mildest)
}

// apply applies rules to findings. It ignores a verdict below mildest.
func (w *judgment) apply(rules []effect.Rule, findings []guard.Finding, mildest effect.Verdict) {
	effects := make([]effect.Effect, len(findings))
	for i := range findings {
		effects[i] = findings[i].Effect
	}

	if decision := w.decide(rules, effects); !mildest.Stricter(decision.Verdict) {
		w.tighten(rules, &decision, findings)
	}
}

func (w *judgment) decide(rules []effect.Rule, effects []effect.Effect) effect.Decision {
	call := effect.Call{Who: w.about.who, Tool: w.about.Tool, Effects: effects, Clears: w.clears, Fits: w.fits}
	return effect.Decide(rules, call)
}

// tighten adds the rules that ask, and takes over a stricter verdict. findings is nil for the effects of a proof.
func (w *judgment) tighten(rules []effect.Rule, decision *effect.Decision, findings []guard.Finding) {
	ruled := &w.ruled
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
	ruled.Verdict = rule.Decision
	ruled.Rule = rule.Name
	ruled.Problem = w.problems[rule.Name]
	ruled.Part = ""

	message := rule.Message
	if decision.Effect >= 0 && findings != nil {
		finding := &findings[decision.Effect]
		ruled.Part = finding.Part
		ruled.Main = &finding.Effect
		message = cmp.Or(finding.Advice, message)
	}
	ruled.Message = strings.TrimSpace(message + " " + ruled.Problem)
}

// clears evaluates the condition of a rule, once for a call.
func (w *judgment) clears(rule *effect.Rule) bool {
	if holds, known := w.holds[rule.When]; known {
		return !holds
	}

	holds, err := w.evaluationFor(rule).Evaluate(rule.When.Text)

	// The leader has no disk, so a condition can hold there although it does not here.
	if analyzed := w.ruled.sent.analysis; analyzed != nil && slices.Contains(analyzed.Held, rule.When.ID) {
		holds = true
	}

	w.holds[rule.When] = holds
	if err != nil {
		// The error is quoted, because it may repeat the words of a model or of a project's file.
		shown := redact.OneLine(secret.Mask(err.Error()), partShownMax)
		shown = strings.ReplaceAll(shown, "`", "'")
		w.problems[rule.Name] = "The rule applies because its condition failed: `" + shown + "`."
	}
	return !holds
}

// projectTimeMax limits the time for a project's conditions. An agent CLI may go on if an answer takes too long.
const projectTimeMax = 2 * time.Second

func (w *judgment) evaluationFor(rule *effect.Rule) *condition.Evaluation {
	share := condition.ShareOf(rule)

	switch {
	case w.evaluations[share] != nil:
	case share.Layer == effect.ProjectLayer:
		w.evaluations[share] = w.judge.conditions.Begin(factsForProject(&w.about.Facts))
		w.evaluations[share].Deadline = time.Now().Add(projectTimeMax)
	default:
		w.evaluations[share] = w.judge.conditions.Begin(&w.about.Facts)
	}
	return w.evaluations[share]
}

// factsForProject leaves only the call itself. Otherwise denials could tell a hostile project the rest, bit by bit.
func factsForProject(all *condition.Facts) *condition.Facts {
	hidden := func() ([]condition.EarlierCall, error) {
		return nil, errors.New("a project's rule cannot read earlier calls")
	}
	return &condition.Facts{Tool: all.Tool, Args: all.Args, Now: all.Now, Programs: all.Programs, Earlier: hidden}
}

// fits reports whether the call can be within a rule's limit. Only the region knows how much of that is used.
func (w *judgment) fits(rule *effect.Rule) bool {
	limit := &rule.Above
	amount, err := w.amountFor(limit)
	switch {
	case err != nil:
		w.problems[rule.Name] = fmt.Sprintf("The rule applies because it cannot count this call: %v.", err)
	case amount > limit.Most:
		w.problems[rule.Name] = fmt.Sprintf("This call alone is above the limit of %s per %s.",
			effect.FormatAmount(limit.Most), limit.Per)
	case !w.judge.regionCounts(rule):
		w.problems[rule.Name] = "The rule applies because the region no longer keeps its limit."
	default:
		return w.about.fits == nil || w.about.fits(rule, amount)
	}
	return false
}

// amountFor returns what the call counts toward a limit, in millionths.
func (w *judgment) amountFor(limit *effect.Limit) (int64, error) {
	if limit.Sum == "" {
		return effect.AmountUnit, nil
	}
	return condition.Amount(w.about.Args, limit.Sum)
}

// regionCounts is false for a limit that only [settings.Policy.Floor] has.
func (j *Judge) regionCounts(rule *effect.Rule) bool {
	isSame := func(other effect.Rule) bool { return settings.SameRule(&other, rule) }
	return j.policy.Floor == nil || slices.ContainsFunc(j.policy.Rules, isSame)
}
