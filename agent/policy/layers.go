package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/internal/mcpname"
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
	mcp     mcpname.Name // zero unless the tool may be an MCP tool
	cli     string       // whose spelling the earlier calls may have
	who     *effect.Who
	project string                         // root directory; with "", no project rules apply
	fits    func(*effect.Rule, int64) bool // see [Environment.Fits]

	directories   directories // zero for a model call
	perTurn       bool        // see [Call.PerTurn]
	breakerOpen   bool
	passesBreaker bool // the breaker is open, but the call only reads
	isMemory      bool // the region does not analyze memory.store

	fromSDK bool                                         // see [origin.Call.FromSDK]
	rate    func([]origin.Target) (origin.Rating, error) // may be nil

	findRepeat func() *Repeat // see [Facts.FindRepeat]
}

// evaluation is the state of one pass through the layers. ruled is the ruling so far.
type evaluation struct {
	evaluator *Evaluator
	about     *subject
	examine   func(*guard.Guard) []guard.Finding
	ruled     Ruling

	conditionRuns    map[condition.Share]*condition.Evaluation
	conditionResults map[effect.Condition]bool
	problems         map[string]string // by the name of a rule
	aliasAdvice      []string          // what the ruling's message already has; a rule may be applied twice
}

// applyAllLayers applies the shared rules, the floor, the person's and the project's rules, and the FATE gate. Each can
// only make the ruling stricter. examine analyzes the call again with a guard that has other labels.
func (e *Evaluator) applyAllLayers(
	about *subject, findings []guard.Finding, targets effect.Targets, examine func(*guard.Guard) []guard.Finding,
) Ruling {
	ev := &evaluation{
		evaluator:        e,
		about:            about,
		examine:          examine,
		conditionRuns:    map[condition.Share]*condition.Evaluation{},
		conditionResults: map[effect.Condition]bool{},
		problems:         map[string]string{},
	}

	sent, added := e.predictRegion(about, findings)
	ev.ruled = Ruling{
		Verdict: effect.Allow,
		Policy:  e.policy.Hash,
		Targets: targets,
		Sent:    sent,
		Project: about.project,
		Tier:    e.tierFor(about.perTurn),
	}
	ev.ruled.NeedsLicense = !about.isMemory && e.regionPolicy.Tools.FindResource(about.Tool).Quantity > 0
	ev.applySharedRules(append(slices.Clip(findings), added...))

	if floor := e.policy.Floor; floor != nil {
		before := ev.ruled.Verdict
		ev.applyRules(floor.Rules, examine(newGuard(floor.Labels)), effect.Ask)
		if ev.ruled.Verdict != before {
			ev.ruled.Policy = floor.Hash
		}
	}
	ev.applyLocalLayer(e.policy.Person, effect.Ask)

	// A project's rules can deny a call, but cannot make it require approval.
	if ev.ruled.Verdict != effect.Deny {
		ev.applyLocalLayer(e.policy.ProjectLayer(about.project), effect.Deny)
	}

	ev.applyFateGate()
	ev.applyRepeatCheck()
	return ev.ruled
}

// applySharedRules applies the rules of the federation and the region, and fills in the fields that go into the proof.
func (ev *evaluation) applySharedRules(findings []guard.Finding) {
	rules := ev.evaluator.policy.Rules
	ruled := &ev.ruled
	ruled.Effects = guard.Effects(findings)
	ruled.Findings = findings
	if len(findings) > 0 {
		ruled.Main = &findings[0].Effect
	}
	ev.applyRules(rules, findings, effect.Ask)

	// A proof has room for a limited number of effects, and the region decides by those. That may be stricter.
	inProof := ev.matchRules(rules, ruled.Effects)
	ev.tightenRuling(rules, &inProof, nil)
	ruled.Shared = inProof.Verdict
	ruled.Forbidden = inProof.Forbidden

	for _, i := range inProof.AuditRules {
		ruled.AuditRules = append(ruled.AuditRules, &rules[i])
	}
	for _, i := range inProof.Counted {
		rule := &rules[i]
		// A rule that matches only a guess cannot deny, so count the call under a copy that requires approval.
		// Otherwise the call would be denied while the region is unreachable, although the region would only hold it.
		if slices.Contains(inProof.Guessed, i) {
			rule = new(rules[i])
			rule.Decision = effect.Ask
		}
		ev.countTowardLimit(rule)
	}
	for when, holds := range ev.conditionResults {
		if !holds {
			ruled.Cleared = append(ruled.Cleared, when.ID)
		}
	}
	slices.Sort(ruled.Cleared)
	ruled.ClearedByTime = slices.ContainsFunc(rules, ev.isClearedByTime)
}

// isClearedByTime reports whether an enforced rule's condition is false now but reads the time, so that the leader may
// find it true when the proof arrives.
func (ev *evaluation) isClearedByTime(rule effect.Rule) bool {
	// With a private input, the region takes this machine's word.
	analysis := ev.ruled.Sent.analysis
	if analysis == nil || rule.Audit {
		return false
	}

	id := rule.When.ID
	isClearedByBoth := slices.Contains(ev.ruled.Cleared, id) && slices.Contains(analysis.Cleared, id)
	return isClearedByBoth && ev.evaluator.conditions.ReadsNow(rule.When.Text)
}

// countTowardLimit notes that the call counts toward the limit of a rule.
func (ev *evaluation) countTowardLimit(rule *effect.Rule) {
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

// applyLocalLayer applies the layer of a person or a project, which may be nil. It ignores a verdict below mildest.
func (ev *evaluation) applyLocalLayer(layer *constitution.Layer, mildest effect.Verdict) {
	if layer == nil {
		return
	}

	addsPatterns := false
	for _, patterns := range layer.Labels {
		addsPatterns = addsPatterns || len(patterns) > 0
	}
	if !addsPatterns {
		ev.applyRules(layer.Rules, ev.ruled.Findings, mildest)
		return
	}

	// The layer adds patterns to labels, which the shared rules may use too. So analyze the call again with the merged
	// labels, and apply both sets of rules.
	shared := ev.evaluator.policy
	all := constitution.Stack(&constitution.Layer{Labels: shared.Labels, Rules: shared.Rules}, layer)
	ev.applyRules(all.Rules, ev.examine(newGuard(all.Labels)), mildest)
}

// applyRules applies rules to findings. It ignores a verdict below mildest.
func (ev *evaluation) applyRules(rules []effect.Rule, findings []guard.Finding, mildest effect.Verdict) {
	effects := make([]effect.Effect, len(findings))
	for i := range findings {
		effects[i] = findings[i].Effect
	}

	rules = ev.about.dropExemptingRules(rules)
	if decision := ev.matchRules(rules, effects); !mildest.Stricter(decision.Verdict) {
		ev.tightenRuling(rules, &decision, findings)
	}
	for i := range rules {
		ev.applyUnderAliases(&rules[i], effects, mildest)
	}
}

// matchRules returns what one list of rules decides about effects. It does not change the ruling.
func (ev *evaluation) matchRules(rules []effect.Rule, effects []effect.Effect) effect.Decision {
	return effect.Decide(rules, effect.Call{
		Who: ev.about.who, Tool: ev.about.Tool, Effects: effects, Clears: ev.isConditionFalse, Fits: ev.fitsLimit,
	})
}

// tightenRuling adds a decision's approval rules to the ruling, and adopts its verdict and message if it is stricter.
// findings is nil for the effects of a proof.
func (ev *evaluation) tightenRuling(rules []effect.Rule, decision *effect.Decision, findings []guard.Finding) {
	ruled := &ev.ruled
	for _, i := range decision.Asking {
		isSame := func(other *effect.Rule) bool { return settings.SameRule(other, &rules[i]) }
		if !slices.ContainsFunc(ruled.ApprovalRules, isSame) {
			ruled.ApprovalRules = append(ruled.ApprovalRules, &rules[i])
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
		// A deny rule that matches only a guessed effect requires approval instead.
		if rule.Decision == effect.Deny && decision.Verdict == effect.Ask {
			message = "This is a heuristic match, so the call can be approved. " + message
		}
	}
	ruled.Message = strings.TrimSpace(message + " " + ruled.Problem)
}

// isConditionFalse reports whether a rule's condition is false for the call, and caches the result. A condition that
// cannot be evaluated counts as true, so its rule applies.
func (ev *evaluation) isConditionFalse(rule *effect.Rule) bool {
	if holds, known := ev.conditionResults[rule.When]; known {
		return !holds
	}

	holds, err := ev.conditionRunFor(rule).Evaluate(rule.When.Text)

	// The leader has no disk, so a condition can hold there although it does not here.
	if analyzed := ev.ruled.Sent.analysis; analyzed != nil && slices.Contains(analyzed.Held, rule.When.ID) {
		holds = true
	}

	ev.conditionResults[rule.When] = holds
	if err != nil {
		// The error is quoted, because it may repeat the words of a model or of a project's file.
		shown := redact.OneLine(secret.Mask(err.Error()), redact.QuoteBytesMax)
		shown = strings.ReplaceAll(shown, "`", "'")
		ev.problems[rule.Name] = "The rule applies because its condition could not be evaluated: `" + shown + "`."
	}
	return !holds
}

// projectTimeMax limits the time for a project's conditions. An agent CLI may proceed if a hook takes too long.
const projectTimeMax = 2 * time.Second

// conditionRunFor returns the evaluation whose cost limit a rule's condition shares, and starts it on first use. Each
// layer has its own, and so do its audit-mode rules. A project's also has a deadline and sees fewer facts.
func (ev *evaluation) conditionRunFor(rule *effect.Rule) *condition.Evaluation {
	share := condition.ShareOf(rule)

	switch {
	case ev.conditionRuns[share] != nil:
	case share.Layer == effect.ProjectLayer:
		ev.conditionRuns[share] = ev.evaluator.conditions.Begin(factsForProject(&ev.about.Facts))
		ev.conditionRuns[share].Deadline = time.Now().Add(projectTimeMax)
	default:
		ev.conditionRuns[share] = ev.evaluator.conditions.Begin(&ev.about.Facts)
	}
	return ev.conditionRuns[share]
}

// factsForProject returns the facts without the context and the earlier calls. Otherwise denials could leak those to a
// hostile project, bit by bit.
func factsForProject(all *condition.Facts) *condition.Facts {
	hidden := func() ([]condition.EarlierCall, error) {
		return nil, errors.New("project rules can't read earlier calls")
	}
	return &condition.Facts{Tool: all.Tool, Args: all.Args, Now: all.Now, Programs: all.Programs, Earlier: hidden}
}

// fitsLimit reports whether the call can be within a rule's limit, and notes the reason if it cannot. Only the region
// knows how much of the limit is used.
func (ev *evaluation) fitsLimit(rule *effect.Rule) bool {
	limit := &rule.Above
	amount, err := ev.amountFor(limit)
	switch {
	case err != nil:
		ev.problems[rule.Name] = fmt.Sprintf("The rule applies because this call can't be counted toward its limit: "+
			"%v.", err)
	case limit.Each != "" && condition.Identity(ev.about.Args, limit.EachNames(), guard.Decompose) == "":
		ev.problems[rule.Name] = fmt.Sprintf("The rule applies because this call can't be counted toward its limit: "+
			"it needs %s, each as a text or a whole number.", strings.Join(limit.EachNames(), " and "))
	case amount > limit.Most:
		ev.problems[rule.Name] = fmt.Sprintf("This call alone exceeds the limit of %s per %s.",
			effect.FormatAmount(limit.Most), limit.Per)
	case !ev.evaluator.regionTracksLimit(rule):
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

// regionTracksLimit reports whether the region counts toward a rule's limit. It does not if only the floor has the
// rule.
func (e *Evaluator) regionTracksLimit(rule *effect.Rule) bool {
	isSame := func(other effect.Rule) bool { return settings.SameRule(&other, rule) }
	return e.policy.Floor == nil || slices.ContainsFunc(e.policy.Rules, isSame)
}

// applyFateGate applies what the FATE gate requires besides the rules: a disclosed input, a closed breaker and the SNR.
func (ev *evaluation) applyFateGate() {
	ruled := &ev.ruled
	if ruled.Sent.required && ruled.Sent.Input == "" {
		obstacle := ruled.Sent.Obstacle
		if obstacle == ObstacleSize {
			obstacle = fmt.Sprintf("exceeds the limit of %d KiB", attachment.TextBytesMax>>10)
		}

		ev.applyBuiltInRule(effect.Rule{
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
		ev.applyBuiltInRule(rule)
	}
}

// applyBuiltInRule applies a built-in rule to the call.
func (ev *evaluation) applyBuiltInRule(rule effect.Rule) {
	decision := effect.Decision{Verdict: rule.Decision, Effect: -1}
	if rule.Decision == effect.Ask {
		decision.Asking = []int{0}
	}
	ev.tightenRuling([]effect.Rule{rule}, &decision, nil)
}
