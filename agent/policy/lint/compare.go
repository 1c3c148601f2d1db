package lint

import (
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A region lacks some facts, such as private arguments, so a rule applies to a recorded call, or does not, or may. A
// policy thus has a mildest and a strictest possible verdict, and a change is certain only if these are equal under
// both policies.

// The values of [Change.Unknown].
const (
	unknownCondition   = "condition"
	unknownLimit       = "limit"
	unknownLabel       = "label"
	unknownDeclaration = "declaration"
	unknownAgent       = "agent"
)

// comparison evaluates recorded calls by two policies, in the order of the ledger.
type comparison struct {
	was, now  *side
	changedAt int64 // see [findLastPolicyChange]
}

func newComparison(run *DryRun, changedAt int64) *comparison {
	return &comparison{
		was:       newSide(run.Active, run.Active),
		now:       newSide(run.Next, run.Active),
		changedAt: changedAt,
	}
}

// compareCall returns how the decision about the next call changes, or nil if it certainly stays.
func (c *comparison) compareCall(call recordedCall) *Change {
	call.current = call.Number > c.changedAt
	change := compareHits(c.was.evaluate(call), c.now.evaluate(call))
	if change == nil {
		return nil
	}

	change.Tool = call.Tool
	change.Agent = call.AgentID
	if call.who != nil {
		change.Agent = cmp.Or(call.who.Name, call.AgentID)
	}
	return change
}

// hit is a rule that applies to a call, or may apply. If two hits are equal, either both apply or neither does.
type hit struct {
	rule    string
	terms   [sha256.Size]byte
	verdict effect.Verdict
	by      string
	people  int64  // who must sign for by
	hasSeat bool   // its team signs in addition to others
	unknown string // "" if it certainly applies
	used    usage
}

// strictestHits returns the strictest hit that is certain, and the strictest of all.
func strictestHits(hits []hit) (certain, possible hit) {
	certain.verdict = effect.Allow
	possible.verdict = effect.Allow
	for _, one := range hits {
		if one.unknown == "" && one.verdict.Stricter(certain.verdict) {
			certain = one
		}
		if one.verdict.Stricter(possible.verdict) {
			possible = one
		}
	}
	return certain, possible
}

// compareHits returns how a call's decision changes between the hits of two policies, or nil if it certainly does not.
func compareHits(was, now []hit) *Change {
	from, fromAtMost := strictestHits(was)
	to, toAtMost := strictestHits(now)

	// An uncertain hit matters only if one policy alone has it, and it could change that policy's verdict.
	for _, open := range []hit{findUnsharedHit(now, was, to.verdict), findUnsharedHit(was, now, from.verdict)} {
		if open.unknown != "" {
			return &Change{Rule: open.rule, Unknown: open.unknown}
		}
	}
	if from.verdict == effect.Ask && to.verdict == effect.Ask {
		return compareSigners(was, now)
	}
	if from.verdict == to.verdict {
		return nil
	}

	cause := from.rule
	if to.verdict.Stricter(from.verdict) {
		cause = to.rule
	}

	// An uncertain hit that both have can still hide the change.
	switch {
	case toAtMost.verdict != to.verdict:
		return &Change{Rule: cause, Unknown: toAtMost.unknown}
	case fromAtMost.verdict != from.verdict:
		return &Change{Rule: cause, Unknown: fromAtMost.unknown}
	default:
		return &Change{Rule: cause, From: from.verdict, To: to.verdict}
	}
}

// compareSigners compares who must approve a call about which both policies ask.
func compareSigners(was, now []hit) *Change {
	from := requiredSigners(was)
	to := requiredSigners(now)

	var change *Change
	for _, one := range slices.Concat(now, was) {
		sameRule := slices.Contains(was, one) && slices.Contains(now, one)
		sameSigner := countOf(from, one.by) > 0 && countOf(from, one.by) == countOf(to, one.by)
		switch {
		case one.by == "" || sameRule || sameSigner:
		case one.unknown != "":
			return &Change{Rule: one.rule, Unknown: one.unknown}
		case change == nil:
			change = &Change{
				Rule: one.rule, From: effect.Ask, To: effect.Ask,
				FromBy: strings.Join(from, ","), ToBy: strings.Join(to, ","),
			}
		}
	}

	// A rule that may deny the call under both policies can hide the change.
	if _, atMost := strictestHits(now); change != nil && atMost.verdict == effect.Deny {
		return &Change{Rule: change.Rule, Unknown: atMost.unknown}
	}
	return change
}

// requiredSigners returns whose signatures the hits certainly demand, sorted, and once for each person.
func requiredSigners(hits []hit) (by []string) {
	for _, one := range hits {
		for one.by != "" && one.unknown == "" && countOf(by, one.by) < one.people {
			by = append(by, one.by)
		}
	}
	slices.Sort(by)
	return by
}

func countOf(signers []string, by string) (count int64) {
	for _, signer := range signers {
		if signer == by {
			count++
		}
	}
	return count
}

// findUnsharedHit returns the first hit that is stricter than the certain verdict and is not among others, or
// the zero value.
func findUnsharedHit(hits, others []hit, certain effect.Verdict) hit {
	for _, one := range hits {
		if one.verdict.Stricter(certain) && !slices.Contains(others, one) {
			return one
		}
	}
	return hit{}
}

// usage bounds what an agent has used of a limit, in millionths.
type usage struct{ least, most int64 }

// beyondLimits is more than every limit, and far from an overflow.
const beyondLimits = 2 * effect.AmountMax

// side is one policy of a comparison.
type side struct {
	tools, activeTools effect.Declarations
	rules              []sideRule

	// These have the selectors of the rules, in audit mode, so that [effect.Decide] lists all that select a call. The
	// first lacks labels whose patterns have changed, and the second all effects.
	selectors, withoutEffects []effect.Rule

	used map[window]usage
}

type sideRule struct {
	effect.Rule
	condition     recordedCondition
	terms         [sha256.Size]byte
	relabeled     bool // one of its labels has other patterns than in the active policy
	sameCondition bool // as the active rule of this name
	otherHistory  bool // its condition reads arguments of earlier calls, and the active policy keeps other ones
}

func newSide(policy, active *settings.Policy) *side {
	result := &side{tools: policy.Tools, activeTools: active.Tools, used: map[window]usage{}}
	keepsSame := maps.EqualFunc(policy.Tools, active.Tools, func(a, b effect.Declaration) bool {
		return slices.Equal(a.Keep, b.Keep)
	})
	isRelabeled := func(label string) bool { return !slices.Equal(policy.Labels[label], active.Labels[label]) }

	for _, rule := range policy.Rules {
		if rule.Audit {
			continue
		}

		uses, _ := checkCondition(&rule) // a faulty condition reads nothing
		hasCondition := func(old effect.Rule) bool { return old.When == rule.When }
		one := sideRule{
			Rule:          rule,
			condition:     newRecordedCondition(rule.When.Text),
			relabeled:     slices.ContainsFunc(rule.Match.Label, isRelabeled),
			sameCondition: slices.ContainsFunc(active.Rules, hasCondition),
			otherHistory:  len(uses.Kept) > 0 && !keepsSame,
		}
		if !one.otherHistory {
			one.terms = constitution.RuleDigest(&rule)
		}
		result.rules = append(result.rules, one)

		match := rule.Match
		if one.relabeled {
			match.Label = nil
		}
		names := effect.Match{
			Who: match.Who, UnlessWho: match.UnlessWho,
			Tool: match.Tool, UnlessTool: match.UnlessTool,
		}
		result.selectors = append(result.selectors, effect.Rule{Match: match, Audit: true})
		result.withoutEffects = append(result.withoutEffects, effect.Rule{Match: names, Audit: true})
	}
	return result
}

// redeclares reports whether the guard may find other effects in a call of a tool than the ledger has.
func (s *side) redeclares(tool string) bool {
	own := cmp.Or(s.tools.Find(tool), &effect.Declaration{})
	active := cmp.Or(s.activeTools.Find(tool), &effect.Declaration{})
	return own.Does != active.Does || !maps.Equal(own.Arguments, active.Arguments)
}

// evaluate returns the rules that apply to a call or may apply, and counts the call toward the limits.
func (s *side) evaluate(call recordedCall) (hits []hit) {
	selectors := s.selectors
	redeclared := s.redeclares(call.Tool)
	if redeclared {
		selectors = s.withoutEffects
	}

	costs := map[window]usage{}
	selected := effect.Decide(selectors, effect.Call{Who: call.who, Tool: call.Tool, Effects: call.Effects})
	applied := map[int]bool{}
	for _, i := range selected.AuditRules {
		rule := &s.rules[i]
		holds, isKnown := rule.evaluateCondition(call)
		if !holds {
			continue
		}
		applied[i] = true

		one := hit{rule: rule.Name, terms: rule.terms, verdict: rule.Decision, by: rule.By, hasSeat: rule.Version2}
		one.people = max(rule.Approvers, 1)
		if slices.Contains(selected.Guessed, i) {
			one.verdict = effect.Ask
		}
		one.unknown = rule.uncertainty(call, redeclared, isKnown)
		if !rule.Above.IsSet() || s.mayExceed(&rule.Rule, call, &one, costs) {
			hits = append(hits, one)
		}
	}

	for i, renamed := range selectByBareName(selectors, call, call.Effects) {
		if rule := &s.rules[i]; !applied[i] {
			selectsFullName := slices.Contains(selected.AuditRules, i)
			hits = append(hits, rule.evaluateByBareName(renamed, hits, redeclared, selectsFullName)...)
		}
	}

	hits = append(hits, findConflicts(hits)...)
	s.chargeLimits(costs, hits, call.Call)
	return hits
}

// findConflicts returns a denial for each pair of hits that require approval by different teams.
func findConflicts(hits []hit) (denials []hit) {
	needsTeam := func(one hit) bool { return strings.HasPrefix(one.by, effect.TeamPrefix) && !one.hasSeat }
	for i, first := range hits {
		for _, second := range hits[i+1:] {
			if needsTeam(first) && needsTeam(second) && first.by != second.by {
				denials = append(denials, hit{
					rule:    first.rule,
					terms:   sha256.Sum256(slices.Concat(first.terms[:], second.terms[:])),
					verdict: effect.Deny,
					unknown: cmp.Or(first.unknown, second.unknown),
				})
			}
		}
	}
	return denials
}

// evaluateCondition reports whether the rule's condition may hold for a call, and whether that is certain. It prefers
// the recorded result, which rests on all facts of the call.
func (r *sideRule) evaluateCondition(call recordedCall) (holds, isKnown bool) {
	// A proof lists only false conditions. A true one shows in that its rule has decided, or would have in audit mode.
	wasCleared := slices.Contains(call.Cleared, r.When.ID) || slices.Contains(call.ClaimedCleared, r.When.ID)
	applied := call.Rule == r.Name || slices.Contains(call.AuditRules, r.Name)

	switch {
	case r.When.Text == "":
		return true, true
	case wasCleared && !r.otherHistory:
		return false, true
	case applied && call.current && r.sameCondition && !r.otherHistory:
		return true, true
	default:
		return r.condition.evaluate(call)
	}
}

// uncertainty returns what the ledger does not tell about a call that the rule may select, or "".
func (r *sideRule) uncertainty(call recordedCall, redeclared, knowsCondition bool) string {
	switch {
	case redeclared && r.Match.NamesEffects():
		return unknownDeclaration
	case r.relabeled:
		return unknownLabel
	case call.who == nil && SelectsAgents(r.Rule):
		return unknownAgent
	case !knowsCondition:
		return unknownCondition
	default:
		return ""
	}
}

// findAmount returns what a call adds to a rule's limit, if the ledger tells. It fails if the argument is no amount.
func findAmount(rule *effect.Rule, call recordedCall) (amount int64, isKnown bool, err error) {
	if amount, isKnown = amountOf(rule, call.Amounts); isKnown || !call.showsArgument(rule.Above.Sum) {
		return amount, isKnown, nil
	}

	amount, err = condition.Amount(call.args, rule.Above.Sum)
	return amount, err == nil, err
}

// mayExceed reports whether a call may be above a rule's limit. It completes the hit, and adds to the call's costs.
func (s *side) mayExceed(rule *effect.Rule, call recordedCall, one *hit, costs map[window]usage) bool {
	amount, known, err := findAmount(rule, call)
	if err != nil {
		return true // it exceeds every limit, and adds nothing
	}

	cost := usage{most: beyondLimits}
	if known {
		cost = usage{least: amount, most: amount}
	}
	if one.unknown != "" {
		cost.least = 0
	}

	who := cmp.Or(call.who, &effect.Who{Agent: call.AgentID, Unattended: true})
	period := windowOf(who, call.isAdded, rule, parseTime(call.At), call.args)
	hidden := period
	hidden.value = anyValue
	isHidden := func(name string) bool { return !call.showsArgument(name) }
	if slices.ContainsFunc(rule.Above.EachNames(), isHidden) {
		costs[hidden] = usage{most: cost.most}
		one.unknown = cmp.Or(one.unknown, unknownLimit)
		return true
	}
	if rule.Above.Each != "" && period.value == "" {
		return true // as without an amount
	}

	costs[period] = cost
	one.used = s.used[period]
	one.used.most = min(one.used.most+s.used[hidden].most, beyondLimits)
	if one.used.least+cost.least <= rule.Above.Most {
		one.unknown = cmp.Or(one.unknown, unknownLimit)
	}
	return one.used.most+cost.most > rule.Above.Most
}

// chargeLimits adds a call's costs to the limits, as far as it runs. If it requires approval, the approver is assumed
// to decide as they did, if they were asked.
func (s *side) chargeLimits(costs map[window]usage, hits []hit, call *wire.Call) {
	certain, possible := strictestHits(hits)
	if certain.verdict == effect.Deny || (certain.verdict == effect.Ask && call.Verdict == outcome.Held) {
		return
	}

	isApproved := call.Verdict == outcome.Allowed && call.Approver != ""
	runs := possible.verdict == effect.Allow || (possible.verdict == effect.Ask && isApproved)
	for period, cost := range costs {
		used := s.used[period]
		used.most = min(used.most+cost.most, beyondLimits)
		if runs {
			used.least = min(used.least+cost.least, beyondLimits)
		}
		s.used[period] = used
	}
}
