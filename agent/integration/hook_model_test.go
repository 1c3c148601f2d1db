package integration_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// A move is one thing that the user, the CLI or the clock does. It is skipped if it is impossible at that moment.
type move struct {
	kind     string
	sub, ask bool // the call belongs to a background subagent; it requires approval
}

func (m move) String() string {
	return m.kind + map[bool]string{true: "(sub)"}[m.sub] + map[bool]string{true: "(ask)"}[m.ask]
}

// trueCall is the reference model: what really became of a call.
type trueCall struct {
	id, command, result string
	ran                 string // the command that another hook put in its place, or ""
	ask, running        bool
	region, endRegion   int
}

type desk struct {
	t          *testing.T
	home       *governtest.Home
	regions    []*nodetest.Node
	region     int
	session    int
	noIDs      bool // like Gemini CLI and Copilot CLI
	transcript string
	calls      []*trueCall
	open       map[bool]*trueCall // of the main agent and of the subagent
}

func (d *desk) send(name string, call *trueCall, sub bool) {
	event := map[string]any{
		"hook_event_name": name, "session_id": fmt.Sprint("s", d.session), "cwd": "/shop", "permission_mode": "default",
		"prompt": "go", "transcript_path": d.transcript, "tool_response": map[string]any{"stdout": "ok"},
	}
	if call != nil {
		command := call.command
		if call.ran != "" {
			command = call.ran
		}
		maps.Copy(event, map[string]any{"tool_name": "Bash", "tool_use_id": call.id, "tool_input": map[string]any{"command": command}})
	}
	if sub {
		event["agent_id"] = "a1"
	}
	// On a busy machine, a timeout would look like an outage, in which nobody is prompted.
	d.home.Outbox().SubmitTimeout, d.home.Outbox().AdmissionTimeout = check.Patience, check.Patience
	text, _ := json.Marshal(event)
	var out strings.Builder
	hook.Run(d.t.Context(), hook.Options{
		Dir: d.home.Dir, Home: d.home.Home, Governor: d.home.Governor, In: strings.NewReader(string(text)), Out: &out, Err: &out,
		Caller: relay.Caller{CLI: agentcli.Claude, Attended: true},
	})
	if name == "PreToolUse" && strings.Contains(out.String(), `"ask"`) != call.ask {
		d.t.Fatalf("%s: unexpected response %s", call.command, out.String())
	}
}

func (d *desk) play(m move) {
	ctx := d.t.Context()
	call := d.open[m.sub]
	switch {
	case m.kind == "call" && call == nil:
		n := len(d.calls)
		call = &trueCall{id: fmt.Sprint("t", n), command: fmt.Sprint("touch f", n), ask: m.ask, running: !m.ask, region: d.region}
		if m.ask {
			call.command = fmt.Sprint("git commit --no-verify -m c", n)
		}
		if d.noIDs {
			call.id = ""
		}
		d.calls, d.open[m.sub] = append(d.calls, call), call
		d.send("PreToolUse", call, m.sub)
	case m.kind == "yes" && call != nil:
		call.running = true
	case m.kind == "no" && call != nil && !call.running:
		call.result, d.open[m.sub] = wire.ResultRefused, nil
		if !m.sub { // a subagent has another transcript
			text, _ := os.ReadFile(d.transcript)
			text = fmt.Appendf(text, `{"tool_use_id":%q,"toolDenialKind":"user-rejected","toolDenialByPerson":true}`+"\n", call.id)
			check.NoError(d.t, os.WriteFile(d.transcript, text, 0o600))
		}
	case m.kind == "rewritten" && call != nil && !call.ask && !d.noIDs:
		call.ran = "rm " + call.id
		d.play(move{kind: wire.ResultDone, sub: m.sub})
	case wire.IsFinished(m.kind) && call != nil: // after "Yes", if the call waits at the prompt
		call.result, call.running, call.endRegion, d.open[m.sub] = m.kind, true, d.region, nil
		name := map[string]string{wire.ResultDone: "PostToolUse", wire.ResultFailed: "PostToolUseFailure"}[m.kind]
		d.send(name, call, m.sub)
		if m.ask && !d.noIDs { // the integration repeats the event
			d.send(name, call, m.sub)
		}
	case m.kind == "esc":
		d.open[false] = nil
	case m.kind == "stop" && d.open[false] == nil:
		d.send("Stop", nil, false)
	case m.kind == "prompt":
		d.send("UserPromptSubmit", nil, false)
	case m.kind == "clear" && d.open[false] == nil && !d.noIDs: // the subagent reports under the new session
		d.send("SessionEnd", nil, false)
		d.session++
		d.send("SessionStart", nil, false)
	case m.kind == "kill":
		clear(d.open)
		d.send("SessionStart", nil, false)
	case m.kind == "restart":
		d.home.Close()
		d.home = governtest.Reopen(d.t, d.home)
	case m.kind == "lunch":
		record.New(d.home.Home).StoreOverdue(ctx, time.Now().Add(2*record.OverdueAfter))
	case m.kind == "move" && d.region+1 < len(d.regions): // joins a team, or leaves it for another
		next := d.regions[d.region+1]
		check.NoError(d.t, record.New(d.home.Home).QueueForOldRegion(ctx))
		_, err := d.home.Move(ctx, fmt.Sprint("r", d.region), fmt.Sprint("r", d.region+1), func(c *settings.Config) { c.Nodes = []string{next.URL} })
		check.NoError(d.t, err)
		d.home.Close()
		d.region, d.home = d.region+1, governtest.Reopen(d.t, d.home)
		registerAttended(d.t, d.home, next, "claude-code")
	}
}

// rowsOf returns the rows that a reader makes of some proofs.
func rowsOf(proofs []recordedProof) (rows []*calls.Row) {
	followups := map[int64]*calls.Followup{}
	for _, p := range proofs {
		if row := calls.Of(p.entry); row != nil {
			rows = append(rows, row)
		}
		if followup := calls.FollowupOf(p.entry); followup != nil {
			followups[followup.Call] = followup
		}
	}
	for _, row := range rows {
		row.Complete(followups[row.Awaits], time.Now())
	}
	return rows
}

// playAll plays the moves in a new home, and returns the kinds of false statements in the log and the ledgers.
func playAll(t *testing.T, regions []*nodetest.Node, noIDs bool, moves []move) (faults map[string]bool) {
	first := make([]int64, len(regions))
	for i, n := range regions {
		_, first[i] = readLedgerFrom(t, n, 1<<40)
	}
	home := governtest.NewHome(t, regions[0].URL)
	check.NoError(t, home.Configure(func(c *settings.Config) { c.Name = fmt.Sprint("m", rand.Int32()) }))
	d := &desk{
		t: t, home: governtest.Reopen(t, home), regions: regions, noIDs: noIDs, open: map[bool]*trueCall{},
		transcript: filepath.Join(t.TempDir(), "t.jsonl"),
	}
	defer func() { d.home.Close() }()
	registerAttended(t, d.home, regions[0], "claude-code")
	for _, m := range moves {
		d.play(m)
	}
	d.send("SessionEnd", nil, false)
	d.play(move{kind: "lunch"})
	governtest.Flush(t, d.home)

	faults = map[string]bool{}
	note := func(kind string, holds bool) {
		if holds {
			faults[kind] = true
		}
	}

	var all []recordedProof
	ledgers := make([][]*calls.Row, len(regions))
	for i, n := range regions {
		proofs, _ := readLedgerFrom(t, n, first[i])
		all, ledgers[i] = append(all, proofs...), rowsOf(proofs)
	}
	_, differences, err := record.New(d.home.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, p := range slices.Backward(all) {
			if !yield(record.Entry{At: time.Now(), Data: p.entry.Envelope.Payload.Data, Verdict: p.entry.Outcome.Verdict}, nil) {
				return
			}
		}
	})
	check.NoError(t, err)
	note("a false alarm that the log was changed", len(differences) > 0)

	lines := governtest.LogLines(t, d.home)
	for _, call := range d.calls {
		// The rows of a rewritten call may include one that says that the original did not run.
		counts := func(result string) bool { return call.ran == "" || result != wire.ResultBlocked }
		ids, logged, entered, hasResult := map[string]bool{}, 0, 0, false
		for _, line := range lines {
			if (line.Command == call.command || (call.ran != "" && line.Command == call.ran)) && counts(line.Result) {
				ids[line.ID] = true
				logged++
				hasResult = hasResult || line.Result == call.result
			}
		}

		hasMoved := call.endRegion > call.region
		for region, rows := range ledgers {
			for _, row := range rows {
				if !ids[row.LogID] {
					continue
				}
				entered++
				claimsResult := row.Result != "" && row.Result != wire.ResultUnknown
				note("a call reached a region that it did not begin in", region != call.region)
				note("the ledger says that an approved call ran against a rule", strings.Contains(row.Message, "not enforced"))
				note("a false result", claimsResult && row.Result != call.result)
				note("a call that ran is shown as stopped", call.running && row.IsStopped())
				note("a call that ran was not evaluated by the region", call.running && !call.ask && row.Verdict != outcome.Allowed)
				note("a prompt without a Yes is allowed", call.ask && !call.running && row.Verdict == outcome.Allowed)
				note("a call that ran after a prompt has no rule", call.running && call.ask && row.Rule == "" && row.ClaimedRule == "")
				note("a reported result is not in the ledger", wire.IsFinished(call.result) && !hasMoved && row.Result != call.result)
				note("the ledger lacks the effect of what ran", call.ran != "" && !hasMoved && !strings.Contains(fmt.Sprint(row.Effects), "delete"))
			}
		}
		note("one call has two rows in the log", logged > 1)
		note("one call has two rows in the ledger", entered > 1)
		note("a call is missing", logged == 0 || entered == 0)
		note("a reported result is not in the log", wire.IsFinished(call.result) && !hasResult)
	}
	return faults
}

func TestHook_RandomDaysAgreeWithModel(t *testing.T) {
	check.E2E(t)

	regions := []*nodetest.Node{startRegion(t), startRegion(t), startRegion(t)}
	kinds := strings.Fields("call call call call call done done done failed rewritten yes no esc stop stop prompt " +
		"clear kill restart lunch move")
	counts, shortest := map[string]int{}, map[string]string{}
	days, bad := 200, 0
	for seed := range uint64(days) {
		r := rand.New(rand.NewPCG(seed, 0))
		noIDs := seed%4 == 3
		moves := make([]move, 20)
		for i := range moves {
			moves[i] = move{kinds[r.IntN(len(kinds))], r.IntN(2) == 0, r.IntN(2) == 0}
		}
		faults := playAll(t, regions, noIDs, moves)
		bad += min(len(faults), 1)
		for kind := range faults {
			if counts[kind]++; counts[kind] > 1 {
				continue
			}
			short := moves
			for i := len(short) - 1; i >= 0; i-- {
				if less := slices.Delete(slices.Clone(short), i, i+1); playAll(t, regions, noIDs, less)[kind] {
					short = less
				}
			}
			shortest[kind] = fmt.Sprint(short, map[bool]string{true: " without IDs"}[noIDs])
		}
	}
	t.Logf("%d of %d days have a fault", bad, days)
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		t.Errorf("%s, on %d days, such as %v", kind, counts[kind], shortest[kind])
	}
}
