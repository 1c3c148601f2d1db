package govern_test

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/agent/approval"
	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

// Home is what one process has of a home.
type Home struct {
	*homedir.Home
	*govern.Governor
	Meter *modelcall.Meter
}

func withGovernor(home *homedir.Home) *Home {
	governor := govern.New(home)
	return &Home{Home: home, Governor: governor, Meter: modelcall.NewMeter(home, governor)}
}

func openHome(dir string) (*Home, error) {
	home, err := homedir.Open(dir)
	return withGovernor(home), err
}

func openStandalone(ctx context.Context, dir string, agent settings.Standalone) (*Home, error) {
	home, err := homedir.OpenStandalone(ctx, dir, agent)
	return withGovernor(home), err
}

// homeAt only names a folder, and creates nothing.
func homeAt(dir string) *Home {
	return withGovernor(&homedir.Home{Home: &settings.Home{Settings: &settings.Settings{Dir: dir}}})
}

func (h *Home) Approvals() *approval.Manager { return approval.NewManager(h.Home) }

// newHome makes a home whose node does not run, unless a URL is given.
func newHome(t testing.TB, urls ...string) *Home {
	t.Helper()
	h, err := openHome(t.TempDir() + "/home")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Store.Close)

	if err := h.Configure(func(c *settings.Config) {
		c.Name, c.Nodes = "ada-workstation", urls
		if len(urls) == 0 {
			c.Nodes = []string{"http://127.0.0.1:1"}
		}
	}); err != nil {
		t.Fatal(err)
	}

	return h
}

// startRegion starts a node of a region without limits on failing agents.
func startRegion(t testing.TB, change ...func(*federation.Document)) *nodetest.Node {
	t.Helper()
	n, err := nodetest.Start(t.Context(), append([]func(*federation.Document){fsmtest.Lenient}, change...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(); err != nil {
			t.Error(err)
		}
	})

	return n
}

// hookResponse is the hook's answer to an event.
type hookResponse struct {
	Code           int
	Stdout, Stderr string
	Output         struct {
		Message  string `json:"systemMessage"`
		Specific struct {
			Decision string `json:"permissionDecision"`
			Reason   string `json:"permissionDecisionReason"`
			Context  string `json:"additionalContext"`
		} `json:"hookSpecificOutput"`
	}
}

func (s *hookResponse) Decision() string {
	if s.Code == agentcli.ExitBlocked {
		return "deny"
	}
	return s.Output.Specific.Decision
}

func (s *hookResponse) Reason() string { return s.Output.Specific.Reason + s.Stderr }

// runHook runs the hook with an event.
func runHook(t testing.TB, h *Home, event string) *hookResponse {
	t.Helper()
	return runHookAs(t, h, agentcli.Claude, event)
}

func runHookAs(t testing.TB, h *Home, cli, event string) *hookResponse {
	t.Helper()
	var out, errOut bytes.Buffer
	s := &hookResponse{}
	s.Code = hook.Run(t.Context(), hook.Options{
		Dir:    h.Dir,
		Caller: relay.ThisProcess(cli),
		In:     strings.NewReader(event),
		Out:    &out,
		Err:    &errOut,
	})

	s.Stdout, s.Stderr = out.String(), errOut.String()
	if s.Code == agentcli.ExitDone {
		if err := json.Unmarshal(out.Bytes(), &s.Output); err != nil {
			t.Fatalf("the answer %q: %v", s.Stdout, err)
		}
	}

	return s
}

// unattendedMode is the permission mode of a CLI without a user.
const unattendedMode = "bypassPermissions"

func toolEvent(name, session, tool, call string, fields ...string) string {
	text := fmt.Sprintf(`{"session_id":%q,"transcript_path":"/t.jsonl","cwd":"/home/ada/shop","permission_mode":%q,"hook_event_name":%q,"tool_name":%q,"tool_use_id":%q`,
		session, unattendedMode, name, tool, call)
	for _, field := range fields {
		text += "," + field
	}
	return text + "}"
}

func bashBefore(session, call, command string) string {
	return toolEvent("PreToolUse", session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command))
}

func bashAfter(session, call, command, response string) string {
	return toolEvent("PostToolUse",
		session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command), `"tool_response":`+response)
}

func stopEvent(session string) string {
	return fmt.Sprintf(`{"session_id":%q,"cwd":"/home/ada/shop","hook_event_name":"Stop"}`, session)
}

// flush submits everything that waits.
func flush(t testing.TB, h *Home) {
	t.Helper()
	if _, err := h.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// logLines returns the records of the log, the oldest first.
func logLines(t testing.TB, h *Home) []*store.LogLine {
	t.Helper()
	var all []*store.LogLine
	for r, err := range h.Store.Records() {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, r)
	}
	slices.Reverse(all)
	return all
}

// Commands that the default constitution denies and lets a person decide about.
const (
	deniedCommand = "rm -rf ~/Documents"
	askedCommand  = "git reset --hard"
)

const successOutput = `{"stdout":"ok","stderr":"","interrupted":false,"isImage":false}`

// recordedProof is a proof in the ledger.
type recordedProof struct {
	code, action, to, session string
	digest                    string
	data                      map[string]any
}

func (p *recordedProof) meta(name string) any {
	meta, _ := p.data["meta"].(map[string]any)
	return meta[name]
}

// registerAttended registers an agent of a home as attended, as `bizra up` does.
func registerAttended(t *testing.T, h *Home, n *nodetest.Node, name string) {
	t.Helper()
	key, err := h.Key(h.AgentID(name))
	check.NoError(t, err)

	agent := operate.Agent{ID: h.AgentID(name), Key: key.Public(), Owner: "ada", Type: "PAT", Attended: true}
	submitAsOperator(t, h, n, operate.RegisterAgent(agent))
}

// markAttended stores that a region has called an agent attended.
func markAttended(t testing.TB, h *Home, name string) {
	t.Helper()
	id := h.AgentID(name)
	known := map[string]any{"agent": id, "attended": true}
	check.NoError(t, homefile.WriteJSON(h.Path("admissions", homefile.KeyOf(id)+".json"), known, false))
}

// readLedger reads every proof of a region with its data, one session after the other. The submitter keeps the order only
// within a session, so on a slow machine the entries of two sessions alternate.
func readLedger(t testing.TB, n *nodetest.Node) []recordedProof {
	t.Helper()
	proofs, _ := readLedgerFrom(t, n, 0)
	first := map[string]int{}
	for i, p := range slices.Backward(proofs) {
		first[p.session] = i
	}
	slices.SortStableFunc(proofs, func(a, b recordedProof) int { return first[a.session] - first[b.session] })
	return proofs
}

// readLedgerFrom returns the proofs from an entry on, and the number of entries.
func readLedgerFrom(t testing.TB, n *nodetest.Node, first int64) (all []recordedProof, size int64) {
	t.Helper()
	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	s, err := c.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for size = s.Ledger.Size; first < size; {
		tile := tlog.Tile{H: torchwood.TileHeight, L: -1, N: first / torchwood.TileWidth}
		tile.W = int(min(torchwood.TileWidth, size-tile.N*torchwood.TileWidth))
		text, err := c.Tile(t.Context(), tile, "")
		if err != nil {
			t.Fatal(err)
		}

		for at := tile.N * torchwood.TileWidth; len(text) > 1; at++ {
			length := int(text[0])<<8 | int(text[1])
			if at == first {
				all = append(all, proofsOf(t, text[2:2+length])...)
				first++
			}
			text = text[2+length:]
		}
	}

	return all, size
}

// proofsOf returns the proof in an entry, if it has one. It leaves out those that only register an agent.
func proofsOf(t testing.TB, text []byte) []recordedProof {
	t.Helper()
	e, err := entry.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if e.Envelope == nil || e.Envelope.Payload.Action == "agent.register" || strings.Contains(e.Outcome.Session, "-agent-") {
		return nil
	}

	p := recordedProof{
		code:    e.Outcome.Code.String(),
		action:  e.Envelope.Payload.Action,
		session: e.Outcome.Session,
		digest:  fmt.Sprintf("%x", e.Envelope.Digest()),
	}
	if err := json.Unmarshal(e.Envelope.Payload.Data.AppendCanonical(nil), &p.data); err != nil {
		t.Fatal(err)
	}

	p.to, _ = p.data["to"].(string)
	if p.session == "" {
		p.session, _ = p.data["session"].(string)
	}
	return []recordedProof{p}
}

// summarize returns a short text about proofs.
func summarize(proofs []recordedProof) string {
	var parts []string
	for _, p := range proofs {
		what := p.to
		if result := p.meta("result"); result != nil && !strings.HasPrefix(p.to, "suspended") {
			what += fmt.Sprint("=", result)
		}
		if p.code != "SUCCESS" {
			what += "!" + strings.TrimPrefix(p.code, "REJECT_")
		}
		parts = append(parts, what)
	}

	return strings.Join(parts, " ")
}

func outboxLen(t testing.TB, h *Home) int {
	t.Helper()
	n, err := h.Outbox().Len()
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func callFromEvent(t testing.TB, text string) *policy.Call {
	t.Helper()
	e, err := agentcli.ParseEvent(agentcli.Claude, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return hook.CallOf(e)
}

// reopen returns what another process knows of a home.
func reopen(t testing.TB, h *Home) *Home {
	t.Helper()
	other, err := openHome(h.Dir)
	check.NoError(t, err)
	t.Cleanup(other.Store.Close)
	return other
}

func updateStore(t testing.TB, h *Home, do func(*store.Tx)) {
	t.Helper()
	check.NoError(t, h.Store.Update(t.Context(), func(tx *store.Tx) error {
		do(tx)
		return nil
	}))
}

// fillOutbox adds items without steps to the outbox.
func fillOutbox(t testing.TB, h *Home, count int) {
	t.Helper()
	tamperWithStore(t, h, `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < ?)
		INSERT INTO outbox SELECT NULL, 'ada-workstation.other', 'other', '{}', '[]' FROM n`, count)
}

// tamperWithStore changes the store as another program could.
func tamperWithStore(t testing.TB, h *Home, statement string, args ...any) {
	t.Helper()
	updateStore(t, h, func(*store.Tx) {}) // creates the file
	db, err := sql.Open("sqlite", h.Path(store.File))
	check.NoError(t, err)
	_, err = db.ExecContext(t.Context(), statement, args...)
	check.NoError(t, err, db.Close())
}

// countPoints counts how often the store reaches a point from now on.
func countPoints(h *Home, point string) *int {
	count := new(int)
	h.Store.Reached = func(reached string) {
		if reached == point {
			*count++
		}
	}
	return count
}

// decodePendingCalls decodes rows of the store.
func decodePendingCalls(t testing.TB, rows []store.Pending) (calls []*record.Pending) {
	t.Helper()
	for _, row := range rows {
		call := &record.Pending{CLI: row.Session, Key: row.Key}
		check.NoError(t, json.Unmarshal(row.Call, call))
		calls = append(calls, call)
	}
	return calls
}

// forgePendingCall writes a pending call into the store, as an agent could.
func forgePendingCall(tx *store.Tx, call *record.Pending) {
	row := store.Pending{Record: call.Record, Session: call.CLI, Key: call.Key, Call: homefile.Marshal(call)}
	if call.Arguments != nil && call.Data.Meta.Second == nil {
		row.Offered = call.Tool
	}
	tx.PutPending(row)
}

// sharesApproval reports whether an attempt may use the approval of another integration's call.
func sharesApproval(t testing.TB, att *record.Attempt, inquiry *approval.Inquiry) bool {
	t.Helper()
	response, err := inquiry.Resolve(t.Context())
	check.NoError(t, err)
	return response.Verdict == effect.Allow || att.Shares != ""
}

// newAttempt evaluates a tool call and returns its attempt, but neither decides nor stores it. A test forges rows of
// the store from it, as an agent could. The evaluation knows nothing of the conversation's earlier calls and results.
func newAttempt(t testing.TB, h *Home, call *policy.Call) *record.Attempt {
	t.Helper()
	att, _ := newInquiry(t, h, call)
	return att
}

// newInquiry is [NewAttempt] that also returns the attempt's inquiry at the gate of the home's governor.
func newInquiry(t testing.TB, h *Home, call *policy.Call) (*record.Attempt, *approval.Inquiry) {
	t.Helper()
	active, err := h.Settings.Current()
	check.NoError(t, err)
	rules, err := active.Policy()
	check.NoError(t, err)

	evaluator := policy.NewEvaluator(rules)
	call = evaluator.Declare(call)
	ruled := evaluator.Evaluate(call, factsOf(h, call))

	review, err := h.Review(t.Context(), call)
	check.NoError(t, err)
	att := review.Attempt(ruled, func(line *store.LogLine) { *line = *record.NewToolLine(call, ruled, time.Now()) })
	att.DigestInput()
	return att, review.Inquiry()
}

// factsOf returns the facts of a call in a conversation without a history.
func factsOf(h *Home, call *policy.Call) *policy.Facts {
	return &policy.Facts{
		Own:     h.Dir,
		Project: settings.ProjectOf(call.Dir),
		Who:     h.Outbox().Who(h.AgentID(call.Agent)),
		Now:     time.Now(),
	}
}
