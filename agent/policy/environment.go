package policy

import (
	"cmp"
	"path/filepath"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/leaderanalysis"
	"github.com/bizra/bizra/guard/origin"
)

// Environment describes where and when a call was made, for [Evaluator.Simulate]. The zero value is this machine and
// this user, as the hook sees them.
type Environment struct {
	Home      string    // the user's home directory
	BizraHome string    // the home of the agents; with "", the guard knows only ~/.bizra
	Project   string    // the project's root; with "", it is looked up on the disk
	View      disk.View // differences from the disk

	Who     *effect.Who             // with nil, every rule that names agents applies
	Now     time.Time               // zero is the present
	Earlier []condition.EarlierCall // see [Evaluator.ToEarlierCall]

	// Rate rates targets by where the conversation has seen them. With nil, no target is rated.
	Rate func([]origin.Target) origin.Rating

	// Fits reports whether a rule's limit has room for an amount. It may be asked several times about one call, so it
	// must not count: see [Ruling.Counted]. With nil, nothing is used yet.
	Fits func(rule *effect.Rule, millionths int64) bool
}

// Simulate evaluates a recorded or hypothetical call as the hook would in an environment.
func (e *Evaluator) Simulate(c *Call, env Environment) Ruling {
	c = e.Declare(c)
	call := env.GuardCall(c)
	earlier := func() ([]condition.EarlierCall, error) { return env.Earlier, nil }

	about := &subject{
		Facts:   c.conditionFacts(cmp.Or(env.Now, time.Now()), earlier),
		mcp:     c.MCP,
		who:     env.Who,
		project: call.Project,
		fits:    env.Fits,
	}
	if env.Rate != nil {
		about.rate = func(targets []origin.Target) (origin.Rating, error) { return env.Rate(targets), nil }
	}
	return e.evaluateToolCall(about, call)
}

// SimulateTrace is [Evaluator.Trace] for a call of [Evaluator.Simulate].
func (e *Evaluator) SimulateTrace(c *Call, env Environment) *origin.Call {
	return e.trace(env.GuardCall(e.Declare(c)), false)
}

// GuardCall returns what the guard needs to know about a call.
func (env Environment) GuardCall(c *Call) guard.Call {
	userHome := cmp.Or(env.Home, settings.UserHomeDir())
	return guard.Call{
		Tool:     c.MCP.WithServer(c.Tool),
		Input:    leaderanalysis.Arguments(c.Input),
		Dir:      cmp.Or(c.Dir, userHome),
		Bases:    c.Bases,
		Granted:  c.Granted,
		Home:     userHome,
		Project:  cmp.Or(env.Project, settings.ProjectOf(c.Dir)),
		Declared: c.Declared,
		Writes:   c.Writes || (c.Declared == nil && c.MCP.HidesVerb()),
		Destroys: c.Destroys,
		Own:      env.BizraHome,
		View:     env.View,

		Reads:        c.Reads,
		NamesServers: c.namesServers(),
		FromSDK:      c.FromSDK() && c.Session != "",
	}
}

// localGuardCall returns the guard's input for a call on this machine. bizraHome is [Facts.BizraHome].
func localGuardCall(c *Call, bizraHome string) guard.Call {
	absolute, _ := filepath.Abs(bizraHome) // without a working directory, the guard knows only ~/.bizra
	return Environment{BizraHome: absolute}.GuardCall(c)
}

// EvaluateByDefault evaluates a tool call against the built-in rules, for a machine whose own cannot be read. bizraHome
// is [Facts.BizraHome].
func EvaluateByDefault(call *Call, bizraHome string) *Ruling {
	return new(NewEvaluator(settings.DefaultPolicy()).EvaluateAnonymous(localGuardCall(call, bizraHome)))
}
