package govern

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
)

// newHome makes a home whose node does not run, unless a URL is given.
func newHome(t testing.TB, urls ...string) *Governor {
	t.Helper()
	h, err := open(t.TempDir() + "/home")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Store.Close)

	if err := h.Configure(func(c *settings.Config) {
		c.Name, c.Nodes = "ada-laptop", urls
		if len(urls) == 0 {
			c.Nodes = []string{"http://127.0.0.1:1"}
		}
	}); err != nil {
		t.Fatal(err)
	}

	return h
}

// region starts a node of a region without limits on failing agents.
func region(t testing.TB, change ...func(*federation.Document)) *nodetest.Node {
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

// said is the hook's answer to an event.
type said struct {
	code     int
	out, err string
	output   struct {
		Message  string `json:"systemMessage"`
		Specific struct {
			Decision string `json:"permissionDecision"`
			Reason   string `json:"permissionDecisionReason"`
			Context  string `json:"additionalContext"`
		} `json:"hookSpecificOutput"`
	}
}

func (s *said) decision() string {
	if s.code == agentcli.ExitBlocked {
		return "deny"
	}
	return s.output.Specific.Decision
}

func (s *said) reason() string { return s.output.Specific.Reason + s.err }

// tell runs the hook with an event.
func tell(t testing.TB, h *Governor, event string) *said {
	t.Helper()
	return tellAs(t, h, agentcli.Claude, event)
}

func tellAs(t testing.TB, h *Governor, cli, event string) *said {
	t.Helper()
	var out, errOut bytes.Buffer
	s := &said{}
	s.code = Run(t.Context(), Options{
		Dir:    h.Dir,
		Caller: relay.ThisProcess(cli),
		In:     strings.NewReader(event),
		Out:    &out,
		Err:    &errOut,
	})

	s.out, s.err = out.String(), errOut.String()
	if s.code == agentcli.ExitDone {
		if err := json.Unmarshal(out.Bytes(), &s.output); err != nil {
			t.Fatalf("the answer %q: %v", s.out, err)
		}
	}

	return s
}

// unattended is the permission mode of a CLI without a user.
const unattended = "bypassPermissions"

func eventOf(name, session, tool, call string, members ...string) string {
	text := fmt.Sprintf(`{"session_id":%q,"transcript_path":"/t.jsonl","cwd":"/home/ada/shop","permission_mode":%q,"hook_event_name":%q,"tool_name":%q,"tool_use_id":%q`,
		session, unattended, name, tool, call)
	for _, m := range members {
		text += "," + m
	}
	return text + "}"
}

func bashBefore(session, call, command string) string {
	return eventOf("PreToolUse", session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command))
}

func bashAfter(session, call, command, response string) string {
	return eventOf("PostToolUse",
		session, "Bash", call, fmt.Sprintf(`"tool_input":{"command":%q}`, command), `"tool_response":`+response)
}

func stop(session string) string {
	return fmt.Sprintf(`{"session_id":%q,"cwd":"/home/ada/shop","hook_event_name":"Stop"}`, session)
}

// flush submits everything that waits.
func flush(t testing.TB, h *Governor) {
	t.Helper()
	if _, err := h.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// logged returns the records of the log, the oldest first.
func logged(t testing.TB, h *Governor) []*store.LogLine {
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

const wentWell = `{"stdout":"ok","stderr":"","interrupted":false,"isImage":false}`

// recordedProof is a proof in the ledger.
type recordedProof struct {
	name, action, to, session string
	digest                    string
	data                      map[string]any
}

func (p *recordedProof) meta(name string) any {
	meta, _ := p.data["meta"].(map[string]any)
	return meta[name]
}

// attend registers an agent of a home as attended, as `bizra up` does.
func attend(t *testing.T, h *Governor, n *nodetest.Node, name string) {
	t.Helper()
	key, err := h.Key(h.AgentID(name))
	succeed(t, err)

	agent := operate.Agent{ID: h.AgentID(name), Key: key.Public(), Owner: "ada", Type: "PAT", Attended: true}
	asOperator(t, h, n, operate.RegisterAgent(agent))
}

// attendOffline stores that a region has called an agent attended.
func attendOffline(t testing.TB, h *Governor, name string) {
	t.Helper()
	id := h.AgentID(name)
	known := map[string]any{"agent": id, "attended": true}
	succeed(t, homefile.WriteJSON(h.Path("admissions", homefile.KeyOf(id)+".json"), known, false))
}

// ledger reads every proof of a region with its data, one session after the other. The submitter keeps the order only
// within a session, so on a slow machine the entries of two sessions alternate.
func ledger(t testing.TB, n *nodetest.Node) []recordedProof {
	t.Helper()
	proofs, _ := ledgerFrom(t, n, 0)
	first := map[string]int{}
	for i, p := range slices.Backward(proofs) {
		first[p.session] = i
	}
	slices.SortStableFunc(proofs, func(a, b recordedProof) int { return first[a.session] - first[b.session] })
	return proofs
}

// ledgerFrom returns the proofs from an entry on, and the number of entries.
func ledgerFrom(t testing.TB, n *nodetest.Node, first int64) (all []recordedProof, size int64) {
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
		name:    e.Outcome.Code.String(),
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

// story returns a short text about proofs.
func story(proofs []recordedProof) string {
	var parts []string
	for _, p := range proofs {
		what := p.to
		if result := p.meta("result"); result != nil && !strings.HasPrefix(p.to, "suspended") {
			what += fmt.Sprint("=", result)
		}
		if p.name != "SUCCESS" {
			what += "!" + strings.TrimPrefix(p.name, "REJECT_")
		}
		parts = append(parts, what)
	}

	return strings.Join(parts, " ")
}

func waiting(t testing.TB, h *Governor) int {
	t.Helper()
	n, err := h.Outbox().Len()
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Integration is the integration of agent CLIs; see TestMain.
type Integration struct {
	Run         func(context.Context, *Governor, Options) int
	CallOf      func(*agentcli.Event) *Call
	FindRefusal RefusalFinder
}

var integration Integration

func RunTests(m *testing.M, d Integration) {
	integration = d
	if os.Getenv(crashAt) != "" {
		os.Exit(crashing()) //nolint:forbidigo // here the test binary is the hook
	}
	m.Run()
}

// Options are the inputs of Run.
type Options struct {
	Dir      string
	Caller   relay.Caller
	In       io.Reader
	Out, Err io.Writer
	Reached  func(point string) // if it is not nil, it is called at each point where a crash must do no harm
}

// Run handles an event as a hook without a service does.
func Run(ctx context.Context, o Options) int {
	if o.Reached == nil {
		return integration.Run(ctx, nil, o)
	}
	g, err := open(o.Dir)
	if err != nil {
		return agentcli.Block(o.Err, err.Error())
	}
	g.Store.Reached = o.Reached
	g.Outbox().SubmitTimeout = recordTimeout // a slow machine must reach all points too
	g.recallTimeout = recordTimeout
	return integration.Run(ctx, g, o)
}

func eventFor(t testing.TB, text string) *Call {
	t.Helper()
	e, err := agentcli.ParseEvent(agentcli.Claude, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return integration.CallOf(e)
}

func open(dir string) (*Governor, error) {
	home, err := homedir.Open(dir)
	return New(home), err
}

func openAlone(ctx context.Context, dir string, agent settings.Alone) (*Governor, error) {
	home, err := homedir.OpenAlone(ctx, dir, agent)
	return New(home), err
}

// reopen returns what another process knows of a home.
func reopen(t testing.TB, h *Governor) *Governor {
	t.Helper()
	other, err := open(h.Dir)
	succeed(t, err)
	t.Cleanup(other.Store.Close)
	return other
}

func change(t testing.TB, h *Governor, do func(*store.Tx)) {
	t.Helper()
	succeed(t, h.Store.Update(t.Context(), func(tx *store.Tx) error {
		do(tx)
		return nil
	}))
}

// fill adds items without steps to the outbox.
func fill(t testing.TB, h *Governor, count int) {
	t.Helper()
	tamper(t, h, `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < ?)
		INSERT INTO outbox SELECT NULL, 'ada-laptop.other', 'other', '{}', '[]' FROM n`, count)
}

// tamper changes the store as another program could.
func tamper(t testing.TB, h *Governor, statement string, args ...any) {
	t.Helper()
	change(t, h, func(*store.Tx) {}) // creates the file
	db, err := sql.Open("sqlite", h.Path(store.File))
	succeed(t, err)
	_, err = db.ExecContext(t.Context(), statement, args...)
	succeed(t, err, db.Close())
}

// countPoints counts how often the store reaches a point from now on.
func countPoints(h *Governor, point string) *int {
	count := new(int)
	h.Store.Reached = func(reached string) {
		if reached == point {
			*count++
		}
	}
	return count
}

// homeAt only names a folder, and creates nothing.
func homeAt(dir string) *Governor {
	return New(&homedir.Home{Home: &settings.Home{Settings: &settings.Settings{Dir: dir}}})
}
