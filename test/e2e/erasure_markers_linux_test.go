package e2e

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/workload"
	"github.com/bizra/bizra/test/kit/wrongclock"
)

// These tests send two markers through every route, erase one, and search every file for both.
const erasedMarker, keptMarker = "ZqxErasedJkv", "WpmKeptHgf"

const markerPolicy = `version: 1
limits: {history_days: 2}
tools:
  refund: {does: pays, keep: [customer]}
  lookup: {does: reads}
  note: {does: changes}
disclose:
  - {tool: [refund, lookup]}
rules:
  - {name: large, ask: {tool: refund}, when: args.amount > 100}
  - {name: stopped, deny: {tool: lookup}, when: 'earlier.exists(c, c.tool == "refund" && c.args.customer == "stop")'}
  - {name: wipes, deny: {tool: Bash, does: delete}}
`

// filesWithMarker returns the files below a directory that have a marker, in any letter case or in hex.
func filesWithMarker(t *testing.T, dir, marker string) (paths []string) {
	t.Helper()
	check.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || filepath.Base(filepath.Dir(path)) == "bin" {
			return nil //nolint:nilerr // a running program has deleted it
		}

		content, _ := os.ReadFile(path)
		content = bytes.ToLower(append(content, path...))
		if bytes.Contains(content, bytes.ToLower([]byte(marker))) || bytes.Contains(content, hex.AppendEncode(nil, []byte(marker))) {
			paths = append(paths, path)
		}
		return nil
	}))
	return paths
}

// markerTeam is a region with a workstation and a container.
type markerTeam struct {
	t              *testing.T
	r              *Region
	ada, container *user
	volume, backup string
	gateway        struct{ Token, URL string }
	running        *guardChild // on the workstation, with calls that have no result yet
}

func newMarkerTeam(t *testing.T, voters int) *markerTeam {
	t.Helper()
	policy := filepath.Join(t.TempDir(), "policy.yaml")
	check.NoError(t, os.WriteFile(policy, []byte(markerPolicy), 0o600))

	r := Bootstrap(t, Options{Voters: voters, Federation: []string{"--open-registration", "--constitution", policy}})
	m := &markerTeam{t: t, r: r, ada: newUser(t), container: newUser(t), volume: t.TempDir(), backup: t.TempDir()}
	m.ada.placePrograms(filepath.Join(m.ada.home, ".bizra", "bin"))
	m.ada.mustRun("up", "--yes", "--team", inviteWorkstation(r, r.Voters[0], "ada"))

	line := invitationIn(operateAt(r, r.Voters[0], "invite", "agent", "--name", "shop", "--owner", "shop", "--reusable", "--valid", "720h"))
	m.container.env = []string{"BIZRA_INVITATION=" + line, "BIZRA_OUTBOX=" + m.volume}

	// The model repeats its prompt in a tool call, whose result never comes.
	model := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		var asked struct{ Messages []struct{ Content string } }
		w.Header().Set("Content-Type", "application/json")
		if json.NewDecoder(req.Body).Decode(&asked) != nil {
			fmt.Fprint(w, `{"data":[{"id":"m"}]}`)
			return
		}
		fmt.Fprintf(w, `{"id":"r","object":"chat.completion","model":"m","choices":[{"index":0,"finish_reason":"tool_calls","message":`+
			`{"role":"assistant","tool_calls":[{"id":"c1","type":"function","function":{"name":"lookup","arguments":%q}}]}}],`+
			`"usage":{"prompt_tokens":1,"completion_tokens":1}}`, `{"customer":"`+asked.Messages[0].Content+`"}`)
	}))
	t.Cleanup(model.Close)

	free := check.Must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))
	_, port, _ := net.SplitHostPort(free.Addr().String())
	m.ada.writeBackends("port: " + port + "\nbackends:\n  mock: {tier: edge, url: " + model.URL + "}\n")
	check.NoError(t, free.Close())
	check.NoError(t, json.Unmarshal([]byte(m.ada.mustRun("access", "token", "--role", "models", "--name", "planner", "--json")), &m.gateway))
	return m
}

// callWith makes a call in the marker's conversation, and finishes it unless it has to wait or is denied.
func (g *guardChild) callWith(marker, session, id, tool, input, want string) guardResponse {
	g.t.Helper()
	g.send(`{"id":1,"op":"begin","agent":"bot","session":%q,"conversation":%q,"call":%q,"tool":%q,"input":%s,"dir":%q,"context":{"user":%[2]q}}`,
		session, marker, id, tool, strings.ReplaceAll(input, "MARKER", marker), "/srv/"+marker)
	response := g.expectResponse(want)
	if want == "allow" && id != "running" {
		g.send(`{"op":"finish","session":%q,"call":%q,"output":{"receipt":"for %s"}}`, session, id, marker)
	}
	return response
}

// converse makes each kind of call through a guard.
func (m *markerTeam) converse(g *guardChild, marker string) {
	const small, large = `{"customer":"MARKER","amount":5}`, `{"customer":"MARKER","amount":500}`
	session := fmt.Sprint("run-", len(marker))

	g.send(`{"op":"prompt","session":%q,"conversation":%q,"prompt":"Refund %[2]s@shop.example"}`, session, marker)
	g.callWith(marker, session, "read", "lookup", `{"url":"https://shop.example/MARKER"}`, "allow")
	g.callWith(marker, marker, "own", "lookup", `{"customer":"MARKER"}`, "allow")
	g.callWith(marker, session, "private", "note", `{"text":"MARKER"}`, "allow")
	g.callWith(marker, session, "denied", "Bash", `{"command":"rm -rf /srv/MARKER"}`, "deny")
	g.callWith(marker, session, "paid", "refund", small, "allow")
	g.callWith(marker, session, "repeat", "refund", small, "wait")

	held := g.callWith(marker, session, "held", "refund", large, "wait")
	m.r.MustBizra("approve", held.Approval, "--reason", "checked with "+marker, "--node", m.r.Voters[0].Ready.HTTP, "--approver-key", m.r.Operator)
	g.callWith(marker, session, "held", "refund", large, "allow")
	g.send(`{"op":"end","session":%q}`, session)
}

// sendMarkers leaves the container with calls that the region has not received.
func (m *markerTeam) sendMarkers() {
	t := m.t
	m.running = m.ada.startGuard(m.ada.program, "guard")
	inContainer := m.container.startGuard(m.container.program, "guard")
	for _, marker := range []string{erasedMarker, keptMarker} {
		m.converse(m.running, marker)
		m.converse(inContainer, marker)
		m.running.callWith(marker, marker, "running", "lookup", `{"order":"MARKER"}`, "allow")

		body := `{"model":"m","messages":[{"role":"user","content":"` + marker + `"}],"tools":[{"type":"function","function":{"name":"lookup"}}]}`
		request := check.Must(http.NewRequestWithContext(t.Context(), http.MethodPost, m.gateway.URL+"/v1/chat/completions", strings.NewReader(body)))
		request.Header = http.Header{"Authorization": {"Bearer " + m.gateway.Token}, "Bizra-Session": {marker}}
		response := check.Must(http.DefaultClient.Do(request))
		if text := check.Must(io.ReadAll(response.Body)); response.Body.Close() != nil || !bytes.Contains(text, []byte(`"tool_calls":[{`)) {
			t.Fatalf("the gateway answers %s", text)
		}

		const server = `while read -r l; do echo '{"jsonrpc":"2.0","id":1,"result":{"content":[]}}'; done`
		proxy := m.ada.command(t.Context(), m.ada.program, "mcp", "--name", "shop", "--", "sh", "-c", server)
		proxy.Stdin = strings.NewReader(`{"id":1,"jsonrpc":"2.0","method":"tools/call","params":{"name":"get_order","arguments":{"customer":"` + marker + `"}}}` + "\n")
		if out, err := proxy.CombinedOutput(); err != nil {
			t.Fatalf("bizra mcp: %v: %s", err, out)
		}
		m.ada.call("h"+fmt.Sprint(len(marker)), "echo "+marker)
	}
	inContainer.exit(0)
	m.ada.mustRun("hook", "flush")
	m.ada.mustRun("log") // builds the index
}

// callOffline makes calls in the container while the region is down.
func (m *markerTeam) callOffline() {
	for _, voter := range m.r.Voters {
		voter.Stop()
	}

	g := m.container.startGuard(m.container.program, "guard")
	for _, marker := range []string{erasedMarker, keptMarker} {
		g.callWith(marker, "offline", "o"+fmt.Sprint(len(marker)), "lookup", `{"offline":"MARKER"}`, "allow")
	}
	check.Eventually(m.t, Patience, "the container has signed its calls", func() bool {
		files, _ := filesWithWords(m.volume, `"submission"`)
		return len(files) > 0
	})
	check.NoError(m.t, g.Process.Kill())
	_ = g.Wait()
	startAll(m.r)
}

func (m *markerTeam) backUp() {
	Await(m.t, "back up the region", func(context.Context) error {
		_, stderr, code := m.r.Bizra("ledger", "backup", "--node", m.r.Voters[0].Ready.HTTP, "--out", m.backup)
		if code != 0 {
			return fmt.Errorf("exit %d: %s", code, stderr)
		}
		return nil
	})
}

// eraseMarker follows the guide on the workstation.
func (m *markerTeam) eraseMarker() {
	erase := func(args ...string) {
		m.t.Helper()
		if _, stderr, code := m.runErase(args...); code != 0 {
			m.t.Fatalf("erase %q: exit %d: %s", args, code, stderr)
		}
	}
	for _, agent := range []string{"ada.bot", "ada.planner", "shop"} {
		erase("--session", erasedMarker, "--agent", agent)
	}

	// Only the workstation has the arguments of the hook's and the proxy's calls.
	for line := range strings.Lines(m.ada.mustRun("log", "--json", "--text", erasedMarker)) {
		var private struct {
			Entry int64
			Tool  string
		}
		if check.NoError(m.t, json.Unmarshal([]byte(line), &private)); private.Tool == "Bash" || strings.HasPrefix(private.Tool, "mcp__") {
			erase("--call", fmt.Sprint(private.Entry))
		}
	}
}

func (m *markerTeam) expectOnlyBystander(dirs ...string) {
	m.t.Helper()
	for _, dir := range dirs {
		if files := filesWithMarker(m.t, dir, erasedMarker); len(files) > 0 {
			m.t.Errorf("the erased marker is still in %q", files)
			for _, file := range files {
				out, _ := exec.CommandContext(m.t.Context(), "grep", "-aoi", "-m3", ".\\{0,80\\}"+erasedMarker+".\\{0,40\\}", file).Output()
				m.t.Logf("%.600q", out)
			}
		}
	}
}

// listBystander returns what a log says about the bystander's calls.
func (m *markerTeam) listBystander(source ...string) string {
	var rows []string
	for line := range strings.Lines(m.ada.mustRun(append([]string{"log", "--json", "-n", "0", "--text", keptMarker, "--partial"}, source...)...)) {
		var call struct{ ID, Command, Arguments, Context, Conversation, Dir, Key, Output, Reason string }
		check.NoError(m.t, json.Unmarshal([]byte(line), &call))
		rows = append(rows, fmt.Sprint(call))
	}
	return strings.Join(rows, "\n")
}

// eraseAndSearch checks the promise. The container is offline during the erasure.
func (m *markerTeam) eraseAndSearch() {
	t := m.t
	node := []string{"--node", m.r.Voters[0].Ready.HTTP}
	local, inRegion := m.listBystander(), m.listBystander(node...)
	for _, dir := range []string{m.ada.home, m.volume, m.backup} {
		if len(filesWithMarker(t, dir, erasedMarker)) == 0 {
			t.Fatalf("%s lacks the marker before the erasure", dir)
		}
	}

	m.eraseMarker()
	m.expectOnlyBystander(m.ada.home, m.r.Dir)
	check.Equal(t, m.listBystander(), local)
	check.Equal(t, m.listBystander(node...), inRegion)

	// Neither a late result nor an unsubmitted call brings it back.
	m.running.send(`{"op":"finish","session":%q,"call":"running","output":%[1]q}`, erasedMarker)
	m.running.exit(0)
	m.ada.mustRun("hook", "flush")
	m.container.startGuard(m.container.program, "guard").exit(0)
	m.backUp()
	m.expectOnlyBystander(m.ada.home, m.r.Dir, m.volume, m.container.home, m.backup)

	for _, dir := range []string{m.volume, m.backup} {
		if len(filesWithMarker(t, dir, keptMarker)) == 0 {
			t.Errorf("%s has lost the bystander", dir)
		}
	}
	if out, _, _ := m.ada.run("doctor"); strings.Contains(out, "CHANGED") || strings.Contains(m.ada.mustRun("log", "--json", "-n", "0"), `"changed"`) {
		t.Errorf("the erased log counts as changed:\n%s", out)
	}
	m.r.MustBizra("ledger", "audit", "--backup", m.backup)
}

func TestErase_LeavesNoCopy(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 3)
	m.sendMarkers()
	m.callOffline()
	m.backUp()
	m.eraseAndSearch()

	if rows := m.listBystander("--node", m.r.Voters[0].Ready.HTTP); !strings.Contains(rows, `{"offline":"`+keptMarker) {
		t.Errorf("the bystander's offline call has not arrived:\n%s", rows)
	}
}

// startDay restarts the region with --keep 2d. All programs then have the clock of that day.
func (m *markerTeam) startDay(day int, archive string) {
	for _, voter := range m.r.Voters {
		voter.Stop()
		voter.flags = []string{"--keep", "2d", "--archive", archive}
	}

	program := wrongclock.Copy(m.t, builtPrograms(m.t).bizra, time.Duration(day)*24*time.Hour).Path
	for _, sibling := range []string{builtPrograms(m.t).hook, builtPrograms(m.t).guard} {
		check.NoError(m.t, os.Symlink(sibling, filepath.Join(filepath.Dir(program), filepath.Base(sibling))))
	}

	m.r.binary, m.ada.program, m.container.program = program, program, program
	startAll(m.r)
	<-time.After(6 * time.Second) // until each voter's first round of pruning
}

func TestErase_LeavesNoCopyAfterPruning(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 3)
	m.sendMarkers()
	filler := m.r.Agent("filler", &workload.Record{}, m.r.Voters...)
	for i := range 256 {
		mustAck(t, filler, workload.OpenStep(m.r.Name, fmt.Sprint("s", i)))
	}

	key, _ := m.r.Key("daily")
	for day := range 8 {
		m.startDay(day, m.backup)
		m.r.MustBizra("session", "step", fmt.Sprint("day-", day), "--key", key, "--agent-id", "daily", "--tool", "note", "--node", m.r.Voters[0].Ready.HTTP)
		m.backUp()
	}
	for _, voter := range m.r.Voters {
		check.Eventually(t, Patience, voter.Name+" has pruned", func() bool {
			status, err := voter.Status(t.Context())
			return err == nil && status.Ledger.First > 0
		})
	}

	m.running.exit(0)
	m.ada.mustRun("up", "--yes")
	m.running = m.ada.startGuard(m.ada.program, "guard")
	m.eraseAndSearch()
}

func TestErase_LeavesNoCopyAfterRestore(t *testing.T) {
	t.Parallel()
	m := newMarkerTeam(t, 3)
	m.sendMarkers()
	m.backUp()

	// The restore loses a call that the workstation has logged.
	r, survivor := m.r, m.r.Voters[0]
	older := filepath.Join(t.TempDir(), "older")
	awaitEqual(t, r.Voters)
	survivor.Stop()
	check.NoError(t, exec.CommandContext(t.Context(), "cp", "-a", survivor.DataDir, older).Run())
	survivor.Start()
	m.running.callWith(erasedMarker, "lost", "lost", "note", `{"text":"lost MARKER"}`, "allow")
	m.ada.mustRun("hook", "flush")

	for _, voter := range r.Voters {
		voter.Kill()
		check.NoError(t, os.RemoveAll(voter.DataDir))
	}
	check.NoError(t, os.Rename(older, survivor.DataDir))
	recoveryDrill{t, r, survivor, []string{"--yes"}}.mustSucceed()
	survivor.Start()
	reopen(r, survivor)

	r.Voters = r.Voters[:1]
	m.eraseAndSearch()
}
