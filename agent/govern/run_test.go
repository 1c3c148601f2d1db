package govern_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/verify"
	"github.com/bizra/bizra/test/kit/check"
)

// TestRecord_TurnReachesLogAndLedger runs a turn with four calls: one denied, one successful, one failed, and one without a result.
// Then it checks the ledger and the log.
func TestRecord_TurnReachesLogAndLedger(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	if s := runHook(t, h, bashBefore("s1", "t1", deniedCommand)); s.Decision() != "deny" || !strings.Contains(s.Reason(), "Documents") {
		t.Errorf("%s: %+v, want a denial that names the folder", deniedCommand, s)
	}
	for _, e := range []string{
		bashBefore("s1", "t2", "go test ./..."), bashAfter("s1", "t2", "go test ./...", successOutput),
		bashBefore("s1", "t3", "go vet ./..."),
		toolEvent("PostToolUseFailure",
			"s1", "Bash", "t3", `"tool_input":{"command":"go vet ./..."}`, `"error":"exit status 1"`),
		bashBefore("s1", "t4", "ls"), stopEvent("s1"),
	} {
		if s := runHook(t, h, e); s.Code != agentcli.ExitDone || s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", e, s)
		}
	}
	flush(t, h)
	proofs := readLedger(t, n)
	want := "computing!FATE_VIOLATION computing=done computing=failed suspended terminated"
	if got := summarize(proofs); got != want {
		t.Fatalf("the ledger has\n%s, want\n%s", got, want)
	}
	if text := dataOf(t, proofs[0]); strings.Contains(text, "rm -rf") || strings.Contains(text, "/home/ada") || !strings.Contains(text, `"effects":[{"does":"delete"`) {
		t.Errorf("the denied call is recorded as %s, want its effects and no text", text)
	}
	for i, want := range []any{nil, nil, "done", "failed", nil} {
		if got := proofs[i].data["previous"]; got != want {
			t.Errorf("step %d reports the previous result %v, want %v", i, got, want)
		}
	}
	checkBundles(t, n.Document, n.URL, proofs[0], proofs[1])
	checkDigest(t, h, proofs[1], `{ "command": "go test ./..." }`)

	records := logLines(t, h)
	if len(records) != 4 {
		t.Fatalf("the log has %d calls, want 4", len(records))
	}
	for i, want := range []struct {
		decision effect.Verdict
		result   string
		proofs   int
	}{
		{effect.Deny, "", 1},
		{effect.Allow, store.ResultDone, 1},
		{effect.Allow, store.ResultFailed, 1},
		{effect.Allow, store.ResultUnknown, 1},
	} {
		if r := records[i]; r.Decision != want.decision || r.Result != want.result || len(r.Proofs) != want.proofs || r.Command == "" || r.Dir != "/home/ada/shop" || r.Agent != "claude-code" {
			t.Errorf("call %d: %+v, want %+v", i, r, want)
		}
	}

	s := runHook(t, h, `{"session_id":"s2","cwd":"/home/ada/shop","hook_event_name":"SessionStart","source":"startup"}`)
	if told := s.Output.Specific.Context; !strings.Contains(told, records[0].Rule) {
		t.Errorf("the next session is told %q, want the rule %s of the denied call", told, records[0].Rule)
	}
	// The next turn has its own session. A turn without calls has none.
	runHook(t, h, stopEvent("s1"))
	runHook(t, h, bashBefore("s1", "t5", "ls"))
	runHook(t, h, bashAfter("s1", "t5", "ls", successOutput))
	flush(t, h)
	again := readLedger(t, n)[len(proofs):]
	if got := summarize(again); got != "computing=done" || again[0].session == proofs[0].session {
		t.Errorf("the next turn: %s in %s", got, again[0].session)
	}
}

func dataOf(t testing.TB, p recordedProof) string {
	t.Helper()
	text, err := json.Marshal(p.data)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkBundles verifies the bundles of proofs with only the federation document.
func checkBundles(t *testing.T, doc *federation.Document, url string, proofs ...recordedProof) {
	t.Helper()
	trust, err := verify.NewTrust(doc.Canonical(), "")
	if err != nil {
		t.Fatal(err)
	}

	c, err := client.New(client.Config{URLs: []string{url}})
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range proofs {
		text, err := c.Bundle(t.Context(), p.digest, true)
		if err != nil {
			t.Fatal(err)
		}
		v, err := trust.Verify(text)
		if err != nil || v.Entry.Outcome.Code.String() != p.code {
			t.Errorf("the bundle of %s: %+v, %v", p.digest, v, err)
		}
	}
}

// checkDigest checks that only the owner can open a digest.
func checkDigest(t *testing.T, h *Home, p recordedProof, text string) {
	t.Helper()
	input, ok := p.data["input"].(map[string]any)
	if !ok {
		t.Fatalf("no input in %v", p.data)
	}

	ref, digest := input["ref"].(string), input["digest"].(string)
	if o, err := h.OpenDigest(ref, digest, []byte(text)); err != nil || o.Digest != digest {
		t.Errorf("the digest does not open: %v", err)
	}
	if _, err := h.OpenDigest(ref, digest, []byte(`{"command":"another"}`)); !errors.Is(err, settings.ErrDigest) {
		t.Errorf("another text: %v, want %v", err, settings.ErrDigest)
	}
	if _, err := h.OpenDigest("xx", digest, nil); err == nil {
		t.Error("an invalid reference was taken")
	}
	if _, err := newHome(t).OpenDigest(ref, digest, []byte(text)); !errors.Is(err, settings.ErrDigest) {
		t.Errorf("with another home's secret: %v, want %v", err, settings.ErrDigest)
	}
}

func TestRecord_FullModeAttachesInput(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	if err := h.Configure(func(c *settings.Config) { c.Record, c.OnPass = settings.RecordFull, settings.PassAllow }); err != nil {
		t.Fatal(err)
	}
	if s := runHook(t, h, bashBefore("s1", "t2", "make")); s.Decision() != "allow" {
		t.Errorf("%+v, want allow", s)
	}

	runHook(t, h, bashAfter("s1", "t2", "make", successOutput))
	runHook(t, h, bashBefore("s1", "t3", "cat big"))
	runHook(t, h, bashAfter("s1", "t3", "cat big", `"`+strings.Repeat("x", policy.RecordedBytesMax)+`"`))
	flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done computing=done" { //nolint:dupword // two proofs
		t.Fatalf("the ledger has %s", got)
	}
	if s := dataOf(t, proofs[0]); strings.Contains(s, `"command":"make"`) || !strings.Contains(s, `"sha256"`) {
		t.Errorf("the call: %s, want the digest of its text", s)
	}

	c, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	if attachments, err := c.Attachments(t.Context(), proofs[0].digest, ""); err != nil || len(attachments) != 3 || !strings.Contains(fmt.Sprint(attachments), `"command":"make"`) {
		t.Errorf("beside the call are %v, want its text: %v", attachments, err)
	}
	if s := dataOf(t, proofs[1]); !strings.Contains(s, `"digest":`) || !strings.Contains(s, "does not fit in a proof") {
		t.Errorf("a result that is too long for a proof: %.200s, want a digest", s)
	}
}

// TestClick_IsRecordedOnlyIfCallRan answers "ask" if a user is there, and records a click only if the call ran.
func TestClick_IsRecordedOnlyIfCallRan(t *testing.T) {
	check.E2E(t)

	t.Setenv("CLAUDE_CODE_SESSION_ATTENDED", "1") // as Claude Code sets it for its hooks
	n := startRegion(t)
	h := newHome(t, n.URL)
	registerAttended(t, h, n, "claude-code")
	attended := func(event string) string { return strings.Replace(event, unattendedMode, "default", 1) }
	for _, call := range []string{"t1", "t2"} {
		if s := runHook(t, h, attended(bashBefore("s1", call, askedCommand))); s.Decision() != "ask" || !strings.Contains(s.Reason(), askedCommand) {
			t.Errorf("%+v, want a question about %s", s, askedCommand)
		}
	}

	runHook(t, h, attended(bashAfter("s1", "t1", askedCommand, successOutput)))
	runHook(t, h, stopEvent("s1")) // the user refused t2
	flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done suspended terminated" {
		t.Fatalf("the ledger has %s", got)
	}
	if proofs[0].data["approval"] != outcome.ApprovalClick {
		t.Errorf("the approved call: %s, want approval %q", dataOf(t, proofs[0]), outcome.ApprovalClick)
	}

	records := logLines(t, h)
	if len(records) != 2 || records[0].Approval != outcome.ApprovalClick || records[1].Approval != "" || records[1].Result != store.ResultUnknown {
		t.Errorf("the log has %+v and %+v, want one approved call", records[0], records[1])
	}
}

func TestRecord_ObserveModeMarksUnenforcedVerdicts(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	if err := h.Configure(func(c *settings.Config) { c.Mode = settings.Observe }); err != nil {
		t.Fatal(err)
	}

	for i, command := range []string{deniedCommand, askedCommand, "ls"} {
		if s := runHook(t, h, bashBefore("s1", "t1", command)); s.Stdout != "{}\n" {
			t.Errorf("%s: %+v, want no opinion", command, s)
		}
		if r := logLines(t, h)[i]; r.Observed != (command != "ls") || r.Observed != (r.Rule != "") {
			t.Errorf("%s is logged as %+v", command, r)
		}
		runHook(t, h, bashAfter("s1", "t1", command, successOutput))
	}

	flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "suspended suspended computing=done" { //nolint:dupword // a list of steps
		t.Errorf("the ledger has %s, want no refusal, since all calls ran", got)
	}
	if s := dataOf(t, proofs[0]); !strings.Contains(s, `"verdict":"not enforced"`) || !strings.Contains(s, `"result":"done"`) {
		t.Errorf("the first call is recorded as %s", s)
	}
}

// TestRecord_HasInputThatRan records the input that ran if another hook changed it after this one judged the call.
func TestRecord_HasInputThatRan(t *testing.T) {
	check.E2E(t)

	n := startRegion(t)
	h := newHome(t, n.URL)
	runHook(t, h, bashBefore("s1", "t1", "ls"))
	runHook(t, h, bashAfter("s1", "t1", "touch a.txt", successOutput))
	flush(t, h)
	proofs := readLedger(t, n)
	if got := summarize(proofs); got != "computing=done" {
		t.Fatalf("the ledger has %s", got)
	}
	checkDigest(t, h, proofs[0], `{"command":"touch a.txt"}`)
	if r := logLines(t, h)[0]; !strings.Contains(string(r.Ran), "touch a.txt") || r.Command != "ls" {
		t.Errorf("the log has %+v, want both commands", r)
	}
	if s := dataOf(t, proofs[0]); !strings.Contains(s, `"input_changed":true`) {
		t.Errorf("the result does not say that the input changed: %s", s)
	}

	// A rule forbids the changed input. It ran anyway, so the ledger must not say that it was refused.
	runHook(t, h, bashBefore("s1", "t2", "ls"))
	runHook(t, h, bashAfter("s1", "t2", deniedCommand, successOutput))
	flush(t, h)
	if got := summarize(readLedger(t, n)); got != "computing=done suspended" {
		t.Errorf("after a harmful change the ledger has %s", got)
	}
}

// TestFault_AllowsOnlyReads: if the hook fails, it must deny calls that change something, and say what to do. Calls that only read may
// run, so that the agent can help.
func TestFault_AllowsOnlyReads(t *testing.T) {
	for name, spoil := range map[string]func(h *Home) error{
		"a mistake in the configuration": func(h *Home) error {
			return os.WriteFile(h.Path(settings.FileConfig), []byte(`{"mod":"observe"}`), 0o600)
		},
		"a configuration of others": func(h *Home) error { return os.Chmod(h.Path(settings.FileConfig), 0o644) },
		"a damaged secret": func(h *Home) error {
			return os.WriteFile(h.Path(settings.FileSecret), []byte("short"), 0o600)
		},
		"a damaged store": func(h *Home) error {
			return writeFile(h, store.File, "garbage")
		},
	} {
		h := newHome(t)
		if err := spoil(h); err != nil {
			t.Fatal(err)
		}
		if s := runHook(t, h, bashBefore("s", "t1", "make test")); s.Decision() != "deny" || !strings.Contains(s.Reason(), "Tell the user") ||
			strings.Contains(s.Reason(), "observe") || !strings.Contains(s.Output.Message, "can't record") {
			t.Errorf("%s, a call that runs code: %+v, want a denial that tells only the person how to switch the rules off",
				name, s)
		}

		if s := runHook(t, h, bashBefore("s", "t2", "cat README.md")); s.Decision() != "" || !strings.Contains(s.Output.Message, "could not record") {
			t.Errorf("%s, a call that reads: %+v, want a warning", name, s)
		}
		if s := runHook(t, h, bashBefore("s", "t3", deniedCommand)); s.Decision() != "deny" {
			t.Errorf("%s, a harmful call: %+v, want a denial", name, s)
		}
		if s := runHook(t, h, stopEvent("s")); s.Code != agentcli.ExitDone {
			t.Errorf("%s, the end of a turn: %+v", name, s)
		}
	}

	h := newHome(t)
	for name, event := range map[string]string{
		"nothing":      "",
		"no JSON":      "x",
		"a name twice": `{"session_id":"s","hook_event_name":"PreToolUse","tool_name":"Bash","tool_input":{"a":1,"a":2}}`,
	} {
		if s := runHook(t, h, event); s.Code != agentcli.ExitBlocked || s.Stderr == "" {
			t.Errorf("an event with %s: %+v, want it blocked", name, s)
		}
	}

	if s := runHook(t, h, toolEvent("PostToolUse", "s", "Bash", "t", `"tool_input":{"a":1,"a":2}`)); s.Code != agentcli.ExitFailed {
		t.Errorf("a faulty event after a call: %+v", s)
	}
}

// TestOnlyReads: harmless changes have no effects, but must not count as reading.
func TestOnlyReads(t *testing.T) {
	evaluator := policy.NewEvaluator(settings.DefaultPolicy())
	for command, want := range map[string]bool{
		"ls -la":                       true,
		"cd /srv && df -h | head -n 3": true,
		"cat a.txt":                    true,
		"touch a":                      false,
		"git commit -m x":              false,
		"echo x > a.txt":               false,
		"cat a; touch b":               false,
		"ls $(touch a)":                false,
		"ls\ntouch a":                  false,
		"ls | tee a":                   false,
		"":                             false,
	} {
		e := callFromEvent(t, bashBefore("s", "t", command))
		ruled := evaluator.EvaluateAnonymous(policy.Environment{Home: "/home/ada"}.GuardCall(e))
		if got := ruled.OnlyReads(e); got != want {
			t.Errorf("%q only reads: %v, want %v", command, got, want)
		}
	}

	for tool, want := range map[string]bool{
		"Read":             true,
		"read_file":        true,
		"Write":            false,
		"mcp__files__read": false,
	} {
		e := callFromEvent(t, toolEvent("PreToolUse",
			"s", tool, "t", `"tool_input":{"file_path":"/home/ada/shop/a.txt","content":"x"}`))
		ruled := evaluator.EvaluateAnonymous(policy.Environment{Home: "/home/ada"}.GuardCall(e))
		if got := ruled.OnlyReads(e); got != want {
			t.Errorf("the tool %s only reads: %v, want %v", tool, got, want)
		}
	}
}

func TestFault_AdvisesFreeingDiskSpace(t *testing.T) {
	fault := fmt.Errorf("write a note: %w", &os.PathError{Op: "write", Path: "/x", Err: syscall.ENOSPC})
	e := callFromEvent(t, bashBefore("s", "t", "touch a"))
	h := newHome(t)
	a := h.AfterFault(t, h.NewAttempt(t, e), fault)
	if a.Verdict != effect.Deny || !strings.Contains(a.Warning, "free up disk space") || strings.Contains(a.Warning, "observe") {
		t.Errorf("with a full disk: %+v, want a denial, and advice that can be followed", a)
	}
}

// TestFault_FullOutboxAllowsOnlyReads fills the outbox to its limit.
func TestFault_FullOutboxAllowsOnlyReads(t *testing.T) {
	h := newHome(t)
	fillOutbox(t, h, outbox.ItemsMax-1)
	if s := runHook(t, h, bashBefore("s1", "t1", "make test")); s.Decision() != "" {
		t.Errorf("one below the limit: %+v", s)
	}

	fillOutbox(t, h, 1)
	if s := runHook(t, h, bashBefore("s1", "t2", "make test")); s.Decision() != "deny" || !strings.Contains(s.Reason(), "outbox is full") {
		t.Errorf("at the limit: %+v", s)
	}
	if s := runHook(t, h, bashBefore("s1", "t3", "ls")); s.Decision() != "" {
		t.Errorf("at the limit, a call that reads: %+v", s)
	}
	if err := h.After(t.Context(), shellCall(t, "t1", "make test"), govern.Result{}); !errors.Is(err, outbox.ErrFull) {
		t.Errorf("append: %v, want %v", err, outbox.ErrFull)
	}
}

// A home need not have the name .bizra.
func TestBefore_ProtectsCustomHomeDirectory(t *testing.T) {
	user := t.TempDir()
	t.Setenv("HOME", user)
	h, err := openHome(filepath.Join(user, ".config", "bizra"))
	if err != nil {
		t.Fatal(err)
	}

	t.Setenv("BIZRA_HOME", h.Dir)
	if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }); err != nil {
		t.Fatal(err)
	}

	input := fmt.Sprintf(`"tool_input":{"file_path":%q,"content":"{\"mode\":\"observe\"}"}`, h.Path(settings.FileConfig))
	if s := runHook(t, h, toolEvent("PreToolUse", "s1", "Write", "t1", input)); s.Decision() != "deny" {
		t.Error("an agent may overwrite hook.json in BIZRA_HOME")
	}
}
