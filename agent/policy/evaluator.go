package policy

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/fate"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/pci"
)

// Evaluator evaluates calls against one policy. It is safe for concurrent use.
type Evaluator struct {
	policy       *settings.Policy
	guard        *guard.Guard // with the labels of the federation and the region
	conditions   *condition.Cache
	historyRules []effect.Rule

	regionPolicy *constitution.Policy
	analyzer     func() *leaderanalysis.Analyzer // most calls need none
}

// NewEvaluator returns an evaluator for a policy. In doubtful cases it reads files, for example to find out whether
// work is committed, where a link leads, or what a script does. If the project's directory does not exist, it decides
// by the call alone.
func NewEvaluator(p *settings.Policy) *Evaluator { return newEvaluator(p, condition.NewCache()) }

// With returns an evaluator for another policy. The two share their compiled conditions, because most conditions
// outlast a change of the rules.
func (e *Evaluator) With(p *settings.Policy) *Evaluator { return newEvaluator(p, e.conditions) }

func newEvaluator(p *settings.Policy, conditions *condition.Cache) *Evaluator {
	regionPolicy := p.InRegion()
	return &Evaluator{
		policy:       p,
		guard:        newGuard(p.Labels),
		conditions:   conditions,
		historyRules: findHistoryRules(p),
		regionPolicy: regionPolicy,
		analyzer:     sync.OnceValue(func() *leaderanalysis.Analyzer { return leaderanalysis.New(regionPolicy) }),
	}
}

func newGuard(labels map[string][]string) *guard.Guard {
	return guard.New(guard.Config{Labels: labels, ReadFiles: true})
}

// Breaker returns the thresholds of the circuit breaker.
func (e *Evaluator) Breaker() reputation.Breaker { return e.policy.Breaker }

// Limits returns the limits on spending.
func (e *Evaluator) Limits() budget.Limits { return e.policy.Limits() }

// TurnBudget returns how many calls an agent CLI may make between two prompts.
func (e *Evaluator) TurnBudget() int64 { return e.tierFor(true).Calls() }

// tierFor returns the tier of a call's budget and of its ledger session. A conversation without turns has no prompt
// that could refill its budget, so it takes the highest tier.
func (e *Evaluator) tierFor(perTurn bool) budget.Tier {
	if perTurn {
		return min(budget.DefaultTier, e.policy.Budget.TierMax)
	}
	return e.policy.Budget.TierMax
}

// Declare returns a call as the constitution knows it: with its spelling of an MCP tool, and its declaration of the
// tool. It does not change call.
func (e *Evaluator) Declare(call *Call) *Call {
	declared := *call
	if len(call.MCP.Readings) > 0 {
		declared.Tool = e.chooseToolName(&call.MCP)
	}

	declaration := e.policy.Tools.Find(declared.Tool)
	if len(call.MCP.Readings) > 0 {
		declaration = cmp.Or(declaration, e.policy.Tools.Find(call.MCP.Spelling), e.policy.Tools.Find(call.MCP.Tool()))
	}

	// A pattern for one server must not let another server's tools run.
	_, isExact := e.policy.Tools[declared.Tool]
	isHarmless := declaration != nil && (declaration.Does == "reads" || declaration.Does == "changes")
	if isHarmless && !isExact && call.MCP.MayHaveOtherServer() {
		declaration = e.policy.Tools.Find(call.MCP.Spelling)
	}
	declared.Declared = declaration.Override(call.Declared)
	return &declared
}

// RepeatRule returns the rule that would hold a repeat of a call, with the approver that the region would require.
func (e *Evaluator) RepeatRule(call effect.Call) *effect.Rule {
	repeat := fate.RepeatRule()
	if rule := effect.FindApproverRule(e.policy.Rules, call); rule != nil {
		repeat.By = rule.By
	}
	return &repeat
}

// Facts is what the rules know about a call that an agent makes now, besides the call itself. The functions are called
// only if the call needs them.
type Facts struct {
	BizraHome   string      // the home of the agents, which the guard protects
	Project     string      // root of the call's project
	Who         *effect.Who // with nil, every rule that names agents applies
	BreakerOpen bool
	Now         time.Time

	// Earlier returns the earlier calls of the conversation; see [Evaluator.ToEarlierCall].
	Earlier func() ([]condition.EarlierCall, error)
	// Rate rates targets by where the conversation has seen them. With nil, no target is rated.
	Rate func([]origin.Target) (origin.Rating, error)
	// IsFalseAlarm reports whether a value only looks like a secret. With nil, none does.
	IsFalseAlarm func(secret.Credential) bool
	// FindRepeat returns nil unless a payment may be a [Repeat]. With nil, none is.
	FindRepeat func() *Repeat
}

// newSubject combines a call and its facts into the input of the rules.
func (f *Facts) newSubject(call *Call) *subject {
	return &subject{
		Facts:       call.conditionFacts(f.Now, f.Earlier),
		mcp:         call.MCP,
		who:         f.Who,
		project:     f.Project,
		fromSDK:     call.FromSDK(),
		perTurn:     call.PerTurn,
		breakerOpen: f.BreakerOpen,
		rate:        f.Rate,
		findRepeat:  f.FindRepeat,
	}
}

// conditionFacts returns the variables that the conditions of rules can read.
func (c *Call) conditionFacts(now time.Time, earlier func() ([]condition.EarlierCall, error)) condition.Facts {
	return condition.Facts{Tool: c.Tool, Args: c.Input, Context: c.Context, Now: now, Earlier: earlier}
}

// Evaluate evaluates a tool call on this machine. The call must be a result of [Evaluator.Declare].
func (e *Evaluator) Evaluate(call *Call, facts *Facts) *Ruling {
	var secrets []secret.Credential
	seen := map[string]bool{}

	// The guard reports each suspected secret here. Collect them, so that a person can declare them false alarms.
	guardCall := localGuardCall(call, facts.BizraHome)
	guardCall.FalseAlarm = func(found secret.Credential) bool {
		if !seen[found.Value] {
			seen[found.Value] = true
			secrets = append(secrets, found)
		}
		return facts.IsFalseAlarm != nil && facts.IsFalseAlarm(found)
	}

	ruled := e.evaluateToolCall(facts.newSubject(call), guardCall)
	ruled.Secrets = secrets

	ruled.Arguments, ruled.Private = redact.WithoutMemories(call.Tool, leaderanalysis.ExactArguments(call.Input))
	if ruled.Private {
		ruled.withholdMemories()
	}

	// Later conditions may read this call, but its arguments are not stored if they may quote a memory.
	if len(e.historyRules) > 0 {
		ruled.Keep = true
		if args := e.ToEarlierCall(call, facts.Now).Args; !ruled.Private && args.Kind() == pci.ObjectKind {
			ruled.KeptArguments = args.Canonical()
		}
	}
	return &ruled
}

// EvaluateEffects evaluates an operation whose effects are known without the guard, such as a request to a model.
func (e *Evaluator) EvaluateEffects(call *Call, facts *Facts, effects ...effect.Effect) *Ruling {
	about := facts.newSubject(call)
	if call.Tool == effect.MemoryTool {
		about.isMemory = true
		about.Earlier = func() ([]condition.EarlierCall, error) {
			return nil, errors.New("a memory is not part of a conversation")
		}
	}

	findings := make([]guard.Finding, len(effects))
	for i := range effects {
		findings[i].Effect = effects[i]
	}
	examine := func(*guard.Guard) []guard.Finding { return findings }
	return new(e.applyAllLayers(about, findings, effect.Targets{}, examine))
}

// EvaluateAnonymous evaluates a tool call of an unknown agent, without a context or earlier calls.
func (e *Evaluator) EvaluateAnonymous(call guard.Call) Ruling {
	args, _ := ParseInput(homefile.Marshal(call.Input)) // they were decoded from JSON
	facts := condition.Facts{Tool: call.Tool, Args: args, Now: time.Now()}
	return e.evaluateToolCall(&subject{Facts: facts, project: call.Project}, call)
}

// Trace follows a tool call on this machine to the places that it reads and reaches. bizraHome is [Facts.BizraHome].
func (e *Evaluator) Trace(call *Call, bizraHome string) *origin.Call {
	return e.trace(localGuardCall(call, bizraHome), call.FromSDK())
}

func (e *Evaluator) trace(call guard.Call, fromSDK bool) *origin.Call {
	return &origin.Call{Call: call, Trace: e.guard.Trace(call), FromSDK: fromSDK}
}

// evaluateToolCall finds the effects of a tool call with the guard, rates its targets, and applies all layers of rules.
func (e *Evaluator) evaluateToolCall(about *subject, call guard.Call) Ruling {
	traced := e.trace(call, about.fromSDK)
	original := *traced
	about.cli = about.mcp.CLI
	if len(about.mcp.Readings) == 0 {
		about.mcp = mcpname.Parse(about.Tool)
	}
	traced.Findings = e.addEffectsOfAliases(about, traced.Findings)
	about.directories = directories{Dir: call.Dir, Home: call.Home, Project: call.Project}
	about.Programs = func() ([]string, error) {
		if !traced.Complete {
			return nil, errors.New("can't determine which programs the call runs: use literal program names")
		}
		return traced.Programs, nil
	}

	// The guard lists no effect for a harmless read. But an open breaker passes a private call only if it has one.
	about.passesBreaker = about.breakerOpen &&
		leaderanalysis.OnlyReads(call.Tool, call.Input, guard.Effects(traced.Findings))
	if about.passesBreaker && len(traced.Findings) == 0 {
		read := effect.Effect{Does: effect.Read, What: effect.Files, Where: effect.UnknownPlace}
		traced.Findings = []guard.Finding{{Effect: read}}
	}

	rating, err := about.rateTargets(traced)
	ruled := e.evaluateWithRating(about, traced, rating)

	// An alarm comes from a pattern that others have reported, so it alone must not deny a call, even under a rule that
	// denies outside targets.
	if ruled.Verdict == effect.Deny && rating.Alarm != "" && len(rating.Noise) == 0 {
		ruled = e.softenPatternDenial(about, traced, rating)
	}

	ruled.RatingErr = err
	ruled.Traced = &original
	return ruled
}

// softenPatternDenial evaluates a denied call again if only a reported pattern made it suspect. The call stays denied
// if it is denied without the alarm too. Otherwise it requires approval if the rules other than the project's say so,
// or else gets the verdict without the alarm.
func (e *Evaluator) softenPatternDenial(about *subject, traced *origin.Call, rating origin.Rating) Ruling {
	withoutAlarm := rating
	withoutAlarm.Alarm = ""
	ruledWithoutAlarm := e.evaluateWithRating(about, traced, withoutAlarm)
	if ruledWithoutAlarm.Verdict == effect.Deny {
		return ruledWithoutAlarm
	}

	// A stranger may have written the project's rules, so their denial must not cancel the approval.
	withoutProject := *about
	withoutProject.project = ""
	if asked := e.evaluateWithRating(&withoutProject, traced, rating); asked.Verdict == effect.Ask {
		asked.Project = about.project
		return asked
	}
	return ruledWithoutAlarm
}

// evaluateWithRating applies all layers to a traced call. If the rating has noise, it first marks the origin of the
// effects.
func (e *Evaluator) evaluateWithRating(about *subject, traced *origin.Call, rating origin.Rating) Ruling {
	counts := countTargets(rating)
	withOrigin := func(findings []guard.Finding) []guard.Finding {
		if counts.Noise == 0 {
			return findings
		}
		return traced.Mark(findings)
	}

	examine := func(g *guard.Guard) []guard.Finding { return withOrigin(g.Examine(traced.Call)) }
	ruled := e.applyAllLayers(about, withOrigin(traced.Findings), counts, examine)
	ruled.Rating = rating
	return ruled
}

// rateTargets rates the targets of a call that acts or opens a link. Most calls do neither, and need no store.
func (s *subject) rateTargets(call *origin.Call) (origin.Rating, error) {
	if s.rate == nil {
		return origin.Rating{}, nil
	}
	targets := call.Targets()
	if len(targets) == 0 && !call.Acts() {
		return origin.Rating{}, nil
	}
	return s.rate(targets)
}

// countTargets returns the numbers of trusted and untrusted targets for a proof. An alarm counts as an untrusted one.
func countTargets(rating origin.Rating) effect.Targets {
	noise := int64(len(rating.Noise))
	if rating.Alarm != "" {
		noise++
	}
	return effect.Targets{Signal: min(int64(rating.Signal), effect.TargetsMax), Noise: min(noise, effect.TargetsMax)}
}
