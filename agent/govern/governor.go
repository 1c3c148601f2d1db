package govern

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/guard/origin"
	"github.com/bizra/bizra/internal/format"
)

// Governor evaluates and records the calls of a home's agents. It is safe for concurrent use, and applies the latest
// settings and rules to each call. A process needs one for each home.
type Governor struct {
	home *homedir.Home

	// These have what the process remembers between calls.
	confirmed approval.Confirmed
	analyses  analysisCache
	recorder  *record.Recorder
	tracker   *injection.Tracker

	latest atomic.Pointer[pipeline] // the last result of [Governor.currentPipeline]
}

// New returns the governor of a home.
func New(home *homedir.Home) *Governor {
	return &Governor{home: home, recorder: record.New(home), tracker: injection.NewTracker(home)}
}

// pipeline has the steps of a decision, under the settings and rules that were active at one moment.
type pipeline struct {
	home      *homedir.Home
	evaluator *policy.Evaluator
	gate      *approval.Gate
	recorder  *record.Recorder
	tracker   *injection.Tracker

	rulesErr error // why the evaluator has the built-in rules in place of the region's
}

// currentPipeline returns the pipeline for the active settings and rules. It builds a new one only if they have
// changed.
func (g *Governor) currentPipeline() (*pipeline, error) {
	active, err := g.home.Settings.Current()
	if err != nil {
		return nil, err
	}

	last := g.latest.Load()
	if last != nil && last.home.Settings == active {
		return last, nil
	}

	home := g.home.WithSettings(active)
	p := &pipeline{home: home, recorder: g.recorder.With(home), tracker: g.tracker.WithSettings(home)}

	rules, rulesErr := active.PolicyOrDefault()
	p.rulesErr = rulesErr
	if last == nil {
		p.evaluator = policy.NewEvaluator(rules)
	} else {
		p.evaluator = last.evaluator.With(rules)
	}

	reevaluation := approval.Rules{Evaluator: p.evaluator, FactsOf: p.factsOf}
	p.gate = approval.NewGate(home, &g.confirmed, p.recorder, reevaluation)

	// After an error, the next call tries to read the rules again.
	if rulesErr == nil {
		g.latest.Store(p)
	}
	return p, nil
}

// refreshedPipeline is [Governor.currentPipeline] after refreshing what the region says about an agent: its circuit
// breaker, its identity and the rules.
func (g *Governor) refreshedPipeline(ctx context.Context, agent string) (*pipeline, error) {
	p, err := g.currentPipeline()
	if err != nil {
		return nil, err
	}

	agentID := p.home.AgentID(agent)
	p.home.Outbox().RefreshBreaker(ctx, agentID)
	if p.home.Outbox().RefreshIdentity(ctx, agentID) {
		return g.currentPipeline()
	}
	return p, nil
}

// runLogged runs fn with the current pipeline and a deadline, and logs its error; see [record.Recorder.RunLogged].
func (g *Governor) runLogged(ctx context.Context, event *policy.Call, fn func(context.Context, *pipeline) error) error {
	p, err := g.currentPipeline()
	if err != nil {
		return err
	}
	return p.recorder.RunLogged(ctx, event, func(ctx context.Context) error { return fn(ctx, p) })
}

// factsOf returns what the rules know about a call that an agent makes now.
func (p *pipeline) factsOf(call *policy.Call) *policy.Facts {
	agentID := p.home.AgentID(call.Agent)
	return &policy.Facts{
		BizraHome:    p.home.Dir,
		Project:      settings.ProjectOf(call.Dir),
		Who:          p.home.Outbox().Who(agentID),
		BreakerOpen:  p.home.Outbox().IsBreakerOpen(agentID),
		Now:          time.Now(),
		Earlier:      sync.OnceValues(func() ([]condition.EarlierCall, error) { return p.recorder.EarlierCalls(call) }),
		IsFalseAlarm: p.gate.FalseAlarmsOf(call),
		FindRepeat:   func() *policy.Repeat { return p.recorder.FindRepeat(call) },
		Rate: func(targets []origin.Target) (origin.Rating, error) {
			return p.tracker.Rate(p.recorder.ConversationOf(call), targets)
		},
	}
}

// evaluate evaluates a tool call, and returns its first line for the log.
func (p *pipeline) evaluate(call *policy.Call, facts *policy.Facts, at time.Time) (*policy.Ruling, *store.LogLine) {
	ruled := p.evaluator.Evaluate(call, facts)
	line := record.NewToolLine(call, ruled, at)
	if p.rulesErr != nil {
		line.Error = format.Truncate(p.rulesErr.Error(), store.ErrorMax)
	}
	return ruled, line
}

// isObserveMode reports whether verdicts are only logged, so that all calls run.
func (p *pipeline) isObserveMode() bool { return p.home.Config.Mode == settings.Observe }
