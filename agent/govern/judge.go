package govern

import (
	"cmp"
	"errors"
	"path/filepath"
	"sync"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/budget"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/go/analysis"
)

// Judge decides about tool calls by a policy. It is safe for concurrent use.
type Judge struct {
	policy         *settings.Policy
	guard          *guard.Guard // with the labels of the federation and the region
	conditions     *condition.Cache
	tools          effect.Declarations
	limits         budget.Limits
	earlierReaders []effect.Rule

	inRegion *constitution.Policy
	analyzer func() *analysis.Analyzer // most calls need none
}

// NewJudge returns a judge for a policy. In doubtful cases it reads files, for example to find out whether work is
// committed, where a link leads, or what a script does. If the project's folder does not exist, it decides by the call
// alone.
func NewJudge(p *settings.Policy) *Judge {
	inRegion := p.InRegion()
	return &Judge{
		policy:         p,
		guard:          newGuard(p.Labels),
		conditions:     condition.NewCache(),
		tools:          p.Tools,
		limits:         p.Limits(),
		earlierReaders: earlierReaders(p),
		inRegion:       inRegion,
		analyzer:       sync.OnceValue(func() *analysis.Analyzer { return analysis.New(inRegion) }),
	}
}

// Breaker returns the thresholds of the circuit breaker.
func (j *Judge) Breaker() reputation.Breaker { return j.policy.Breaker }

func newGuard(labels map[string][]string) *guard.Guard {
	return guard.New(guard.Config{Labels: labels, ReadFiles: true})
}

// RuleDecision is the decision about a tool call, with its reason.
type RuleDecision struct {
	Verdict effect.Verdict
	Rule    string         // name of the rule that decided; "" if none did
	Message string         // message of the rule, followed by Problem; may be ""
	Problem string         // a sentence, if the rule applies because its condition or its limit failed
	Part    string         // part of the call that the rule matched
	Main    *effect.Effect // effect that the rule matched, otherwise the most severe one; nil without effects
	Policy  string         // hash of the constitution that decided
	Asking  []*effect.Rule // of all layers; an approval must satisfy each

	// Forbidden says that a deny rule of the federation or the region applies, and not just a limit. Only that costs
	// reputation, because a stranger may have written a project's rules.
	Forbidden bool

	// These come from the rules of the federation and the region alone, so they may go into a proof.
	Shared  effect.Verdict // what the region will say, if the call is within its limits
	Effects []effect.Effect
	Cleared []string         // ids of the conditions that are false, sorted
	Amounts map[string]int64 // the arguments that Counted adds up, in millionths
	Counted []*effect.Rule   // toward whose limits the call counts
	Trials  []*effect.Rule   // on trial, which would have denied or asked

	Rating    origin.Rating  // must not leave the machine
	Targets   effect.Targets // its counts, for the proof
	ratingErr error          // the store could not be read

	findings []guard.Finding
	sent     disclosure
	tier     budget.Tier // of the call's session
	private  bool        // see [withoutMemories]

	earlier *store.EarlierCall // nil unless a rule needs it

	secrets []secret.Credential // that a person could declare false alarms; nil if there are too many to list
}

// Judge decides about a tool call of an unknown agent, without a context or earlier calls.
func (j *Judge) Judge(c guard.Call) RuleDecision {
	args, _ := ParseInput(homefile.Marshal(c.Input)) // they were decoded from JSON
	return j.judge(&subject{Facts: condition.Facts{Tool: c.Tool, Args: args, Now: time.Now()}, project: c.Project}, c)
}

// judge decides about a tool call.
func (j *Judge) judge(about *subject, call guard.Call) RuleDecision {
	traced := j.trace(call, about.ofSDK)
	about.folders = folders{Dir: call.Dir, Home: call.Home, Project: call.Project}
	about.Programs = func() ([]string, error) {
		if !traced.Complete {
			return nil, errors.New("it is not clear which programs the call runs: write their names out")
		}
		return traced.Programs, nil
	}

	// The guard lists no effect for a harmless read. But an open breaker passes a private call only if it has one.
	about.passesBreaker = about.breakerOpen && analysis.OnlyReads(call.Tool, call.Input, guard.Effects(traced.Findings))
	if about.passesBreaker && len(traced.Findings) == 0 {
		read := effect.Effect{Does: effect.Read, What: effect.Files, Where: effect.UnknownPlace}
		traced.Findings = []guard.Finding{{Effect: read}}
	}

	rating, err := about.ratingOf(traced)
	ruled := j.judgeRated(about, traced, rating)

	// Others make the patterns, so one must not deny a call, even under a rule that denies outside targets.
	if ruled.Verdict == effect.Deny && rating.Alarm != "" && len(rating.Noise) == 0 {
		ruled = j.judgeWithoutDenialByPattern(about, traced, rating)
	}

	ruled.ratingErr = err
	return ruled
}

// judgeWithoutDenialByPattern decides again about a denied call whose only noise is a pattern.
func (j *Judge) judgeWithoutDenialByPattern(about *subject, traced *origin.Call, rating origin.Rating) RuleDecision {
	calm := rating
	calm.Alarm = ""
	plain := j.judgeRated(about, traced, calm)
	if plain.Verdict == effect.Deny {
		return plain
	}

	// A stranger may have written the project's rules, so their denial must not take the question away.
	withoutProject := *about
	withoutProject.project = ""
	if asked := j.judgeRated(&withoutProject, traced, rating); asked.Verdict == effect.Ask {
		return asked
	}
	return plain
}

func (j *Judge) judgeRated(about *subject, traced *origin.Call, rating origin.Rating) RuleDecision {
	counts := countsOf(rating)
	withOrigin := func(findings []guard.Finding) []guard.Finding {
		if counts.Noise == 0 {
			return findings
		}
		return traced.Mark(findings)
	}

	examine := func(g *guard.Guard) []guard.Finding { return withOrigin(g.Examine(traced.Call)) }
	ruled := j.byAllLayers(about, withOrigin(traced.Findings), counts, examine)
	ruled.Rating = rating
	return ruled
}

// ratingOf rates a call that acts or opens a link. Most calls do neither, and need no store.
func (s *subject) ratingOf(call *origin.Call) (origin.Rating, error) {
	if s.rate == nil {
		return origin.Rating{}, nil
	}
	targets := call.Targets()
	if len(targets) == 0 && !call.Acts() {
		return origin.Rating{}, nil
	}
	return s.rate(targets)
}

// decide decides about work whose effects need no guard.
func (j *Judge) decide(about *subject, effects []effect.Effect) RuleDecision {
	findings := make([]guard.Finding, len(effects))
	for i := range effects {
		findings[i].Effect = effects[i]
	}
	return j.byAllLayers(about, findings, effect.Targets{}, func(*guard.Guard) []guard.Finding { return findings })
}

// Machine describes where a call was made. The zero value is this machine and this user, as the hook sees them.
type Machine struct {
	Home    string    // the user's home folder
	Own     string    // the governor's home; with "", the guard knows only ~/.bizra
	Project string    // the project's root; with "", it is looked up on the disk
	View    disk.View // differences from the disk

	Who     *effect.Who             // with nil, every rule that names agents applies
	Now     time.Time               // zero is the present
	Earlier []condition.EarlierCall // see [Judge.AsEarlier]
	Origins *Origins                // see [Judge.Ran]; with nil, no target is rated

	// Fits reports whether a rule's limit has room for an amount. It may be asked several times about one call, so it
	// must not count: see [RuleDecision.Counted]. With nil, nothing is used yet.
	Fits func(rule *effect.Rule, millionths int64) bool
}

// JudgeCall decides about a call as the hook does. It records nothing.
func (j *Judge) JudgeCall(c *Call, m Machine) RuleDecision {
	call := m.call(withDeclaration(j.tools, c))
	facts := c.facts(cmp.Or(m.Now, time.Now()), func() ([]condition.EarlierCall, error) { return m.Earlier, nil })
	about := &subject{Facts: facts, who: m.Who, project: call.Project, fits: m.Fits}
	if m.Origins != nil {
		about.rate = func(targets []origin.Target) (origin.Rating, error) { return m.Origins.memory.Rate(targets), nil }
	}
	return j.judge(about, call)
}

func (c *Call) facts(now time.Time, earlier func() ([]condition.EarlierCall, error)) condition.Facts {
	return condition.Facts{Tool: c.Tool, Args: c.Input, Context: c.Context, Now: now, Earlier: earlier}
}

// subjectOf returns what the rules know about a call that an agent makes now.
func (g *Governor) subjectOf(call *Call) *subject {
	earlier := sync.OnceValues(func() ([]condition.EarlierCall, error) { return g.earlierThan(call) })
	return &subject{
		Facts:       call.facts(time.Now(), earlier),
		who:         g.Outbox().Who(g.AgentID(call.Agent)),
		project:     settings.ProjectOf(call.Folder),
		ofSDK:       call.isOfSDK(),
		perTurn:     call.PerTurn,
		breakerOpen: g.Outbox().BreakerOpen(g.AgentID(call.Agent)),
		rate: func(targets []origin.Target) (origin.Rating, error) {
			return g.rate(g.conversationToRate(call), targets)
		},
	}
}

// call returns what the guard needs to know about a call.
func (m Machine) call(c *Call) guard.Call {
	call := toolCall(c, cmp.Or(m.Home, settings.HomeFolder()), cmp.Or(m.Project, settings.ProjectOf(c.Folder)))
	call.Own = m.Own
	call.View = m.View
	return call
}

func toolCall(c *Call, home, project string) guard.Call {
	return guard.Call{
		Tool:     c.Tool,
		Input:    analysis.Arguments(c.Input),
		Dir:      cmp.Or(c.Folder, home),
		Bases:    c.Bases,
		Granted:  c.Granted,
		Home:     home,
		Project:  project,
		Declared: c.Declared,
		Writes:   c.Writes,
		Destroys: c.Destroys,
	}
}

// liveCall returns what the guard needs to know about a call on this machine. dir is the governor's home.
func liveCall(c *Call, dir string) guard.Call {
	own, _ := filepath.Abs(dir) // without a working directory, the guard knows only ~/.bizra
	return Machine{Own: own}.call(c)
}

// judge decides about a tool call and starts its log record.
func (g *Governor) judge(call *Call, at time.Time) (*store.LogLine, *RuleDecision) {
	judge, err := g.liveJudge()
	live := liveCall(call, g.Dir)
	ruled := judge.judgeExcept(g.subjectOf(call), live, g.falseAlarmsOf(call))

	shown, private := withoutMemories(call.Tool, live.Input)
	if private {
		ruled.private = true
		ruled.withholdMemories()
	}
	if len(judge.earlierReaders) > 0 {
		ruled.earlier = g.newEarlier(judge, call, at, private)
	}

	line := newLine(call, &ruled, at)
	line.Project = live.Project
	line.Input = redact.MaskedInput(shown)
	line.Command = redact.WithHiddenParts(redact.Command(call.Tool, call.Folder, shown), ruled.findings)
	if err != nil {
		line.Error = format.Truncate(err.Error(), store.ErrorMax)
	}
	return line, &ruled
}

// newLine returns the first line of a call for the log, without its project and its input.
func newLine(call *Call, ruled *RuleDecision, at time.Time) *store.LogLine {
	var trials []string
	for _, rule := range ruled.Trials {
		trials = append(trials, rule.Name)
	}

	return &store.LogLine{
		ID:           store.NewID(),
		At:           store.TimeText(at),
		Agent:        settings.AgentName(call.Agent),
		Version:      call.AgentVersion,
		Folder:       call.Folder,
		Session:      call.Session,
		Subagent:     call.Subagent,
		SubagentType: call.SubagentType,
		Permissions:  call.Permissions,
		Tool:         call.Tool,
		Declared:     call.Declared,
		Definition:   call.Definition,
		Effects:      ruled.Effects,
		Targets:      ruled.Targets,
		Main:         ruled.Main,
		Decision:     ruled.Verdict,
		Rule:         ruled.Rule,
		Message:      ruled.Explanation(),
		Trials:       trials,
		Part:         ruled.Part,
	}
}

// liveJudge returns the judge of the rules in force. With an error, it returns that of the built-in rules.
func (g *Governor) liveJudge() (*Judge, error) {
	if g.rules != nil {
		return g.rules, nil
	}
	policy, err := g.PolicyOrDefault()
	return NewJudge(policy), err
}
