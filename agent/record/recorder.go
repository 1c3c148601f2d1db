// Package record records each tool call exactly once, in both the local log and the outbox for the ledger.
//
// An [Attempt] is a single request to evaluate a call. The [Recorder] stores it with its verdict in one transaction.
// Denials go to the outbox; other calls remain [Pending] until a second transaction stores the result. A quick call has
// one entry with its decision and its result. A late result gets a second one; see [Recorder.queueDecision]. Duplicate
// messages, overlapping integrations and killed processes never lose or duplicate a stored record, but a crash of the
// machine may lose a pending call. [Recorder.CompareLog] detects later changes to the log.
//
// A call is submitted ahead if the region commits its first step before it runs. A turn is an agent's work between two
// prompts. A fault is a failure of bizra itself, such as a full disk. A repeat is a second message about the same call,
// and not the second run with one idempotency key that [policy.Ruling.Repeat] is about.
//
// The package makes no decisions. Because an agent may tamper with the store, a stored call is never treated as an
// approval. The tests that compare the log with a ledger are in agent/integration.
package record

import (
	"cmp"
	"context"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/format"
)

// Timeout limits the work on one call or result, including waits for file locks and for the region. Agents wait longer
// for a response.
const Timeout = 10 * time.Second

// Recorder records the calls of a home. It is safe for concurrent use.
type Recorder struct {
	home *homedir.Home
	*processState
}

// processState is the state that outlasts a change of the settings.
type processState struct {
	owner       string // see [Recorder.OwnCalls]
	lateDenials denialQueue
}

// New returns the recorder of a home.
func New(home *homedir.Home) *Recorder { return &Recorder{home: home, processState: &processState{}} }

// With returns a recorder that uses the home's current settings, and shares this one's in-memory state.
func (r *Recorder) With(current *homedir.Home) *Recorder {
	return &Recorder{home: current, processState: r.processState}
}

// RunLogged runs work with the deadline [Timeout]. If work fails, it logs the error with the agent, session, tool and
// event name of event.
func (r *Recorder) RunLogged(ctx context.Context, event *policy.Call, work func(context.Context) error) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	err := work(ctx)
	if err != nil {
		r.home.Store.Log(&store.LogLine{
			ID:      store.NewID(),
			At:      store.FormatTime(began),
			Agent:   settings.AgentName(event.Agent),
			Session: event.Session,
			Tool:    event.Tool,
			Error:   format.Truncate(cmp.Or(event.Event, "result")+": "+err.Error(), store.ErrorMax),
		})
	}
	return err
}
