package integration_test

import (
	"cmp"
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

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/calls"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// TestHook_RandomDaysAgreeWithModel plays random events of an agent CLI, and compares the log and the ledgers with what
// really became of each call.
func TestHook_RandomDaysAgreeWithModel(t *testing.T) {
	lateResults := 0
	for seed := range uint64(check.ByTier(80, 400)) {
		hasIDs := seed%4 != 3
		moves := drawMoves(seed)

		played := playDay(t, hasIDs, moves)
		lateResults += played.lateResults
		if len(played.faults) > 0 {
			fault := played.faults[0]
			t.Fatalf("seed %d (call IDs: %v): %s after %v", seed, hasIDs, fault, shrinkMoves(t, hasIDs, moves, fault))
		}
	}

	if lateResults == 0 {
		t.Error("no result came after its call's entry, so the days have tested nothing")
	}
}

// move is one thing that the user, the CLI or the clock does. It is skipped if it is impossible at that moment.
type move struct {
	kind       string
	inSubagent bool // the move is about the call of a background subagent
	prompts    bool // a new call requires approval
}

func (m move) String() string {
	text := m.kind
	if m.inSubagent {
		text += "(subagent)"
	}
	if m.prompts && m.kind == "call" {
		text += "(prompts)"
	}
	return text
}

func drawMoves(seed uint64) []move {
	kinds := slices.Concat(slices.Repeat([]string{"call"}, 6), slices.Repeat([]string{"done", "stop"}, 2),
		strings.Fields("failed returned rewritten yes no esc prompt clear kill restart lunch join"))
	random := rand.New(rand.NewPCG(seed, 0))

	moves := make([]move, 20)
	for i := range moves {
		moves[i] = move{kinds[random.IntN(len(kinds))], random.IntN(2) == 0, random.IntN(2) == 0}
	}
	return moves
}

// shrinkMoves removes the moves that a fault does not need.
func shrinkMoves(t *testing.T, hasIDs bool, moves []move, fault string) []move {
	for i := len(moves) - 1; i >= 0; i-- {
		fewer := slices.Delete(slices.Clone(moves), i, i+1)
		if slices.Contains(playDay(t, hasIDs, fewer).faults, fault) {
			moves = fewer
		}
	}
	return moves
}

// modelCall is the reference model: what really became of a call.
type modelCall struct {
	id, command string
	rewritten   string // the command that another hook put in its place, or ""
	result      string
	prompts     bool
	hasStarted  bool

	region, resultRegion int // of the workstation at the decision, and at the result
}

// workday is a workstation with Claude Code, which has a main agent and one background subagent.
type workday struct {
	t          *testing.T
	home       *governtest.Home
	regions    []*memoryRegion // the last is the current one
	hasIDs     bool            // Gemini CLI and Copilot CLI send none
	session    int
	transcript string

	calls   []*modelCall
	running map[bool]*modelCall // by [move.inSubagent]

	faults      []string
	lateResults int
}

// playDay plays moves in a new home, and checks what has been recorded.
func playDay(t *testing.T, hasIDs bool, moves []move) *workday {
	region := newMemoryRegion(t)
	day := &workday{
		t:          t,
		home:       governtest.NewHome(t, region.url),
		regions:    []*memoryRegion{region},
		hasIDs:     hasIDs,
		transcript: filepath.Join(t.TempDir(), "session.jsonl"),
		running:    map[bool]*modelCall{},
	}
	defer func() { day.home.Close() }()
	region.registerAttended(t, day.home, "claude-code")

	for _, next := range moves {
		day.playCallMove(next)
		day.playSessionMove(next.kind)
	}
	day.send("SessionEnd", false, nil)
	day.playSessionMove("lunch")
	governtest.Flush(t, day.home)

	day.checkRecords()
	return day
}

// playCallMove plays a move that begins, answers or ends a call.
func (d *workday) playCallMove(next move) {
	call := d.running[next.inSubagent]
	switch {
	case call == nil:
		if next.kind == "call" {
			d.beginCall(next)
		}
	case next.kind == "yes":
		call.hasStarted = true
	case next.kind == "no" && !call.hasStarted:
		d.refuseCall(call, next.inSubagent)
	case next.kind == "rewritten" && d.hasIDs:
		call.rewritten = call.command + " && rm " + call.id
		d.finishCall(call, next.inSubagent, wire.ResultDone)
	case wire.IsFinished(next.kind): // after Yes, if the call is at its prompt
		d.finishCall(call, next.inSubagent, next.kind)
	}
}

// playSessionMove plays a move that is about no particular call.
func (d *workday) playSessionMove(kind string) {
	isMainIdle := d.running[false] == nil
	switch {
	case kind == "esc":
		delete(d.running, false)
	case kind == "stop" && isMainIdle:
		d.send("Stop", false, nil)
	case kind == "prompt":
		d.send("UserPromptSubmit", false, map[string]any{"prompt": "go on"})
	case kind == "clear" && isMainIdle && d.hasIDs: // the subagent then reports under the new session
		d.send("SessionEnd", false, nil)
		d.session++
		d.send("SessionStart", false, nil)
	case kind == "kill":
		clear(d.running)
		d.send("SessionStart", false, nil)
	case kind == "restart":
		d.restart()
	case kind == "lunch":
		record.New(d.home.Home).StoreOverdue(d.t.Context(), time.Now().Add(2*record.OverdueAfter))
	case kind == "join":
		d.joinTeam()
	}
}

func (d *workday) beginCall(next move) {
	number := len(d.calls)
	call := &modelCall{
		command:    fmt.Sprint("touch file", number),
		prompts:    next.prompts,
		hasStarted: !next.prompts,
		region:     len(d.regions) - 1,
	}
	if next.prompts {
		call.command = fmt.Sprint("git commit --no-verify -m change", number)
	}
	if d.hasIDs {
		call.id = fmt.Sprint("toolu_", number)
	}
	d.calls = append(d.calls, call)
	d.running[next.inSubagent] = call

	response := d.send("PreToolUse", next.inSubagent, call.eventFields())
	if strings.Contains(response, `"ask"`) != call.prompts {
		d.t.Fatalf("%s: the hook responded %s", call.command, response)
	}
}

// refuseCall answers a prompt with No. Claude Code sends no event then, but writes a line to a transcript.
func (d *workday) refuseCall(call *modelCall, inSubagent bool) {
	call.result = wire.ResultRefused
	delete(d.running, inSubagent)

	path := d.transcript
	if inSubagent {
		path = strings.TrimSuffix(path, ".jsonl") + "/subagents/agent-a1.jsonl"
	}
	text, _ := os.ReadFile(path) // it may not exist yet
	text = fmt.Appendf(text, `{"tool_use_id":%q,"toolDenialKind":"user-rejected","toolDenialByPerson":true}`+"\n", call.id)
	check.NoError(d.t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600))
}

func (d *workday) finishCall(call *modelCall, inSubagent bool, result string) {
	call.result = result
	call.hasStarted = true
	call.resultRegion = len(d.regions) - 1
	delete(d.running, inSubagent)

	name, fields := "PostToolUse", call.eventFields()
	switch result {
	case wire.ResultFailed:
		name = "PostToolUseFailure"
	case wire.ResultReturned:
		fields["tool_response"] = map[string]any{"backgroundTaskId": "b1"}
	}
	d.send(name, inSubagent, fields)

	// An integration may repeat an event that has an ID.
	if call.prompts && d.hasIDs {
		d.send(name, inSubagent, fields)
	}
}

func (c *modelCall) eventFields() map[string]any {
	input := map[string]any{"command": cmp.Or(c.rewritten, c.command)}
	return map[string]any{"tool_name": "Bash", "tool_use_id": c.id, "tool_input": input}
}

// send passes an event to the hook, and returns its response.
func (d *workday) send(name string, inSubagent bool, fields map[string]any) string {
	event := map[string]any{
		"hook_event_name": name,
		"session_id":      fmt.Sprint("s", d.session),
		"cwd":             "/shop",
		"permission_mode": "default",
		"transcript_path": d.transcript,
	}
	maps.Copy(event, fields)
	if inSubagent {
		event["agent_id"] = "a1"
	}
	return runAttendedHook(d.t, d.home, agentcli.Claude, string(check.Must(json.Marshal(event))))
}

func (d *workday) restart() {
	d.home.Close()
	d.home = governtest.Reopen(d.t, d.home)
}

// joinTeam moves the workstation to a new region, as `bizra up --join` does.
func (d *workday) joinTeam() {
	team := newMemoryRegion(d.t)
	from, to := fmt.Sprint("team", len(d.regions)-1), fmt.Sprint("team", len(d.regions))

	check.NoError(d.t, record.New(d.home.Home).QueueForOldRegion(d.t.Context()))
	_, err := d.home.Move(d.t.Context(), from, to, func(c *settings.Config) { c.Nodes = []string{team.url} })
	check.NoError(d.t, err)

	d.restart()
	d.regions = append(d.regions, team)
	team.registerAttended(d.t, d.home, "claude-code")
}

func (d *workday) noteFault(fault string, occurred bool) {
	if occurred {
		d.faults = append(d.faults, fault)
	}
}

// checkRecords compares the log and the ledgers with the model.
func (d *workday) checkRecords() {
	var proofs []recordedProof
	var rowsByRegion [][]*calls.Row
	for _, region := range d.regions {
		own := region.proofs(d.t)
		proofs = append(proofs, own...)
		rowsByRegion = append(rowsByRegion, rowsOf(own))
	}

	_, differences, err := record.New(d.home.Home).CompareLog(func(yield func(record.Entry, error) bool) {
		for _, proof := range slices.Backward(proofs) {
			data, verdict := proof.entry.Envelope.Payload.Data, proof.entry.Outcome.Verdict
			if !yield(record.Entry{At: time.Now(), Data: data, Verdict: verdict}, nil) {
				return
			}
		}
	})
	check.NoError(d.t, err)
	d.noteFault("a false alarm that the log was changed", len(differences) > 0)

	lines := governtest.LogLines(d.t, d.home)
	for _, call := range d.calls {
		if line := d.checkLog(call, lines); line != nil {
			d.checkLedgers(call, line.ID, rowsByRegion)
		}
	}
}

// checkLog returns the one record of a call in the log, or nil.
func (d *workday) checkLog(call *modelCall, lines []*store.LogLine) *store.LogLine {
	var own []*store.LogLine
	for _, line := range lines {
		command := line.Command
		if line.Ran != nil {
			command = line.Ran.Command
		}

		if command == cmp.Or(call.rewritten, call.command) {
			own = append(own, line)
		} else if command == call.command {
			d.noteFault("the log does not say that a replaced command did not run", line.Result != wire.ResultBlocked)
		}
	}

	d.noteFault("a call is missing from the log", len(own) == 0)
	d.noteFault("one call has two records in the log", len(own) > 1)
	if len(own) != 1 {
		return nil
	}

	d.noteFault("a false result in the log", own[0].Result != "" && own[0].Result != call.result)
	d.noteFault("a reported result is not in the log", wire.IsFinished(call.result) && own[0].Result == "")
	return own[0]
}

// checkLedgers requires one true row for a call, in the region where the call began.
func (d *workday) checkLedgers(call *modelCall, logID string, rowsByRegion [][]*calls.Row) {
	count := 0
	for region, rows := range rowsByRegion {
		for _, row := range rows {
			if row.LogID == logID {
				count++
				d.noteFault("a call reached a region that it did not begin in", region != call.region)
				d.checkRow(call, row)
			}
		}
	}

	// What replaces a call of the old region is sent to neither region.
	isLocalOnly := call.rewritten != "" && call.resultRegion != call.region
	d.noteFault("a call is missing from the ledger", count == 0 && !isLocalOnly)
	d.noteFault("one call has two rows in the ledger", count > 1)
}

func (d *workday) checkRow(call *modelCall, row *calls.Row) {
	if row.ResultEntry != 0 {
		d.lateResults++
	}

	isAllowed := row.Verdict == outcome.Allowed
	d.noteFault("a call is said to have run against a rule", strings.Contains(row.Message, "not enforced"))
	d.noteFault("a false result in the ledger", row.Result != "" && row.Result != call.result)
	d.noteFault("a call that ran is shown as stopped", call.hasStarted && row.IsStopped())
	d.noteFault("the region did not evaluate a call that needed no prompt", !call.prompts && !isAllowed)
	d.noteFault("a prompted call is allowed without a result", call.prompts && isAllowed && !wire.IsFinished(row.Result))
	d.noteFault("a call that ran has a false approval", wire.IsFinished(row.Result) && call.prompts != (row.Approver == outcome.ApprovalPrompt))
	d.noteFault("a prompted call has no rule", call.prompts && row.Rule == "" && row.ClaimedRule == "")

	// After a change of region, a result goes only to the log.
	if wire.IsFinished(call.result) && call.resultRegion == call.region {
		hasDeletion := strings.Contains(fmt.Sprint(row.Effects), "delete")
		d.noteFault("a reported result is not in the ledger", row.Result == "")
		d.noteFault("the ledger lacks the effect of what ran", call.rewritten != "" && !hasDeletion)
	}
}
