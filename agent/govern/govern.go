package govern

import (
	"cmp"
	"context"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/internal/periodic"
)

// Governor judges and records the calls of a user's agents. It keeps all its state in a folder, the home, which several
// processes may use at the same time.
//
// The methods that judge or record a call are safe for concurrent use, also beside Drain, and always apply the newest
// settings and rules. The others use the settings that the Home read last.
type Governor struct {
	*homedir.Home

	rules *Judge // for the settings of Home; only in a result of [Governor.Current]
	*processState
}

// processState is what a process remembers between calls, whatever the settings are.
type processState struct {
	owner  string                   // see [Governor.OwnCalls]
	newest atomic.Pointer[Governor] // the last result of [Governor.Current]

	approved     approvedCalls
	reservations reservations
	falseAlarms  falseAlarms
	unstored     unstoredDenials
	recent       injection.Recent
	passages     injection.Matcher

	recallTimeout time.Duration // the constant, except in tests
}

// New returns the governor of a home.
func New(home *homedir.Home) *Governor {
	return &Governor{Home: home, processState: &processState{
		reservations:  reservations{open: map[string]reservation{}},
		recallTimeout: recallTimeout,
	}}
}

// Approvals returns the requests and approvals of the home.
func (g *Governor) Approvals() *approval.Manager {
	return approval.NewManager(g.Home)
}

// Current returns a Governor of the same home with the settings and rules that are in force now. A service runs for
// days, but a change must apply to its next call. Calls share the result, so do not change settings through it.
func (g *Governor) Current() (*Governor, error) {
	inForce, err := g.Settings.Current()
	if err != nil {
		return nil, err
	}
	if newest := g.newest.Load(); newest != nil && newest.Settings == inForce {
		return newest, nil
	}

	current := &Governor{Home: g.With(inForce), processState: g.processState}
	if policy, err := inForce.Policy(); err == nil { // otherwise [Governor.liveJudge] reports the error
		current.rules = NewJudge(policy)
		if last := g.newest.Load(); last != nil {
			current.rules.conditions = last.rules.conditions // most conditions outlast a change
		}
		g.newest.Store(current)
	}
	return current, nil
}

// currentFor is [Governor.Current] before a call of an agent is judged; see [outbox.Outbox.Learn].
func (g *Governor) currentFor(ctx context.Context, agent string) (*Governor, error) {
	current, err := g.Current()
	if err != nil {
		return nil, err
	}

	current.Outbox().RefreshBreaker(ctx, current.AgentID(agent))
	if current.Outbox().Learn(ctx, current.AgentID(agent)) {
		return g.Current()
	}
	return current, nil
}

// recordTimeout limits how long a call may wait for file locks. Agents wait longer for an answer.
const recordTimeout = 10 * time.Second

// report calls do with the current settings and a time limit, and writes its error to the log.
func (g *Governor) report(ctx context.Context, call *Call, do func(context.Context, *Governor) error) error {
	began := time.Now()
	current, err := g.Current()
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	err = do(ctx, current)
	if err != nil {
		g.Store.Log(&store.LogLine{
			ID:      store.NewID(),
			At:      store.TimeText(began),
			Agent:   settings.AgentName(call.Agent),
			Session: call.Session,
			Tool:    call.Tool,
			Error:   format.Truncate(cmp.Or(call.Event, "result")+": "+err.Error(), store.ErrorMax),
		})
	}
	return err
}

// Drain submits the outbox until the context ends, and records the calls whose results will not come. A service should
// run it. Drain calls report with an error when something fails, and with nil when it works again.
func (g *Governor) Drain(ctx context.Context, report func(error)) error {
	region := g.Outbox().Connect()
	defer region.Close()

	var follower sync.WaitGroup
	defer follower.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	refreshed := make(chan struct{}, 1)
	follower.Go(func() { g.followSpending(ctx, region, refreshed) })

	return g.Outbox().Serve(ctx, outbox.Callbacks{
		Tidy: func() {
			g.storeLateDenials(ctx)
			g.endAbandoned(ctx)
			g.recordOverdue(ctx, time.Now())
			g.forgetOrigins(ctx)
			g.sweep()
		},
		Refreshed: func() { periodic.Wake(refreshed) },
		Report:    report,
	})
}

// Flush tidies the home, and submits all records now; see [outbox.Outbox.Flush].
func (g *Governor) Flush(ctx context.Context) (submitted int, err error) {
	g.storeLateDenials(ctx)
	g.sweep()
	return g.Outbox().Flush(ctx)
}

// sweep deletes expired requests, and the unfinished files of killed processes.
func (g *Governor) sweep() {
	g.Approvals().ForgetExpired()
	g.Excerpts().ForgetExpired()
	for _, dir := range []string{"", "*", "waiting/*"} {
		for _, path := range g.Glob(dir, durable.TemporaryPrefix+"*") {
			if info, err := os.Lstat(path); err == nil && time.Since(info.ModTime()) > time.Hour {
				_ = os.Remove(path) // the next sweep tries again
			}
		}
	}
}
