package govern_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/test/kit/check"
)

func TestBefore_DeniesInvalidCall(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	for _, c := range []*policy.Call{
		{Tool: "Read"},
		{Session: "s"},
		{Session: "s", Tool: "Read", ID: strings.Repeat("x", redact.IDBytesMax+1)},
	} {
		governtest.WantVerdict(t, h, fmt.Sprintf("the call %+v", c), c, effect.Deny)
		if h.After(t.Context(), c, govern.Result{}) == nil {
			t.Errorf("the result of %+v is accepted, want an error", c)
		}
	}
}

func TestBefore_DeniesInvalidContext(t *testing.T) {
	for _, text := range []string{`"ada"`, `{"a":"` + strings.Repeat("a", policy.ContextBytesMax) + `"}`} {
		call := governtest.CallWithID(t, "1", "look", `{}`)
		call.Context, _ = policy.ParseInput([]byte(text))
		if got := governtest.NewOfflineHome(t).Before(t.Context(), call); !strings.Contains(got.Message(), "context must be") {
			t.Errorf("with the context %.20s: %+v, want a denial", text, got)
		}
	}
}

func TestBefore_DeniesResourceDeclaredInCode(t *testing.T) {
	call := governtest.NewCall(t, "train", `{}`)
	call.Declared = &effect.Declaration{Resource: effect.Resource{Kind: market.GPU, Quantity: 1}}
	governtest.WantVerdict(t, governtest.NewHome(t), "a resource that no region would enforce", call, effect.Deny)
}

// TestBefore_EvaluatesNonObjectInput sends inputs that are not objects, as a tool with one free-form argument has them.
func TestBefore_EvaluatesNonObjectInput(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	for text, want := range map[string]effect.Verdict{
		`"rm -rf ~"`:         effect.Deny,
		`["rm", "-rf", "/"]`: effect.Deny,
		`"ls"`:               effect.Allow,
		`null`:               effect.Allow,
	} {
		input, err := policy.ParseInput([]byte(text))
		check.NoError(t, err)
		if d := h.Before(t.Context(), &policy.Call{Session: "s", Tool: "Bash", Input: input}); d.Verdict != want {
			t.Errorf("%s: %+v, want %s", text, d, want)
		}
	}
}

// A home need not have the name .bizra.
func TestBefore_ProtectsCustomHomeDirectory(t *testing.T) {
	user := t.TempDir()
	t.Setenv("HOME", user)
	h, err := governtest.Open(filepath.Join(user, ".config", "bizra"))
	if err != nil {
		t.Fatal(err)
	}

	t.Setenv("BIZRA_HOME", h.Dir)
	if err := h.Configure(func(c *settings.Config) { c.Nodes = []string{"http://127.0.0.1:1"} }); err != nil {
		t.Fatal(err)
	}

	input := fmt.Sprintf(`"tool_input":{"file_path":%q,"content":"{\"mode\":\"observe\"}"}`, h.Path(settings.FileConfig))
	if s := governtest.RunHook(t, h, governtest.ToolEvent("PreToolUse", "s1", "Write", "t1", input)); s.Decision() != "deny" {
		t.Error("an agent may overwrite hook.json in BIZRA_HOME")
	}
}

// An agent writes that a harmful call was allowed before.
func TestBefore_IgnoresForgedStoredVerdict(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	for _, command := range []string{governtest.DeniedCommand, governtest.AskedCommand} {
		c := governtest.ShellCall(t, "t1", command)
		forged := governtest.NewAttempt(t, h, c)
		forged.Pending.Session = "approved"
		check.NoError(t, record.New(h.Home).StoreToolCall(t.Context(), forged, effect.Allow, ""))

		if d := h.Before(t.Context(), c); d.Verdict != effect.Deny {
			t.Errorf("%s: %+v, want a denial", command, d)
		}
	}
}

// After a team has removed a rule, the user must learn which rule stops a call, and why it still does.
func TestBefore_ExplainsUnsignedRuleRemoval(t *testing.T) {
	h, _ := governtest.NewSignedHome(t, settings.Enforce)
	if got := governtest.RunHook(t, h, governtest.BashBefore("s", "t", governtest.DeniedCommand)).Reason(); strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("nothing is unsigned: %s", got)
	}

	check.NoError(t, governtest.WriteFile(h, settings.FilePolicy, governtest.WeakPolicy))
	if got := governtest.RunHook(t, h, governtest.BashBefore("s", "t2", "git reset --hard")).Reason(); !strings.Contains(got, govern.UnsignedHint) {
		t.Errorf("the reason does not mention the signature: %s", got)
	}
	var rules []string
	for _, pending := range h.Approvals().PendingCalls() {
		rules = append(rules, pending.Rule)
	}
	check.Equal(t, rules, []string{"uncommitted-work"})
}

// FuzzEvent evaluates random events, and creates the records of the valid ones.
func FuzzEvent(f *testing.F) {
	files, err := filepath.Glob("../hook/agentcli/testdata/events/*.json")
	check.NoError(f, err)
	if len(files) == 0 {
		f.Fatal("no recorded events")
	}

	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}

	f.Add([]byte(`{"hook_event_name":"PreToolUse","session_id":"s","tool_name":"mcp__x","tool_input":{"n":1e999}}`))
	h := governtest.NewHome(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		e, err := agentcli.ParseEvent("", text)
		if e == nil {
			t.Fatal("no event")
		}
		if err != nil || e.Kind != agentcli.BeforeTool && e.Kind != agentcli.AfterTool {
			return
		}

		c := hook.CallOf(e)
		att := h.NewAttempt(t, c)
		if line := att.Line.Encode(); len(line) > store.LineBytesMax {
			t.Fatalf("a record of %d bytes", len(line))
		}

		// These panic if they cannot encode a step.
		att.Pending.Data.Step()
		again := func() (*policy.Ruling, *store.LogLine) { return att.Ruling, att.Line }
		_, _ = record.New(h.Home).Finish(t.Context(), c, record.Result{Failed: e.Failed, Output: e.Response}, again)
		governtest.TamperWithStore(t, h, "DELETE FROM outbox; DELETE FROM responses")
	})
}

// BenchmarkRules measures [Governor.Before] in a service, with the built-in rules and with 200 more. Of these, 50 have
// conditions, and all 50 select the call. A conversation has 20 calls.
func BenchmarkRules(b *testing.B) {
	conditions := []string{
		`args.timeout > 1000 + %d`,
		`texts.exists(t, t.matches(r"\b%d-\d{2}-\d{4}\b"))`,
		`programs.exists(p, p == "tool%d")`,
		`has(context.user) && context.user == "%d"`,
		`args.command.startsWith("deploy%d")`,
	}
	var many strings.Builder
	for i := range 200 {
		if i < 50 {
			fmt.Fprintf(&many, "  - {name: r%d, deny: {tool: '*'}, when: '"+conditions[i%len(conditions)]+"'}\n", i, i)
		} else {
			fmt.Fprintf(&many, "  - {name: r%d, deny: {tool: [a%[1]d, b%[1]d*], does: write}}\n", i)
		}
	}

	for _, c := range []struct{ name, rules string }{
		{"built-in", "  []"},
		{"200", many.String()},
		{"200-and-earlier", many.String() + `  - {name: once, deny: {tool: Bash}, when: 'earlier.exists(c, c.tool == "coupon")'}`},
	} {
		b.Run(c.name, func(b *testing.B) {
			var h *governtest.Home
			call := governtest.CallWithID(b, "", "Bash", `{"command":"go test ./... && git status","timeout":5}`)
			for i := 0; b.Loop(); i++ {
				if i%(outbox.ItemsMax/2) == 0 {
					h = governtest.NewOfflineHomeWithRules(b, c.rules)
				}
				call.ID = strconv.Itoa(i)
				call.Session = strconv.Itoa(i / 20)
				mustAllowSilently(b, h.Before(b.Context(), call))
			}
		})
	}
}

// mustAllowSilently ends a benchmark unless a call is allowed without a message or a warning.
func mustAllowSilently(b *testing.B, got govern.Decision) {
	b.Helper()
	if got.Verdict != effect.Allow {
		b.Fatalf("got %+v, want an allowed call", got)
	}
	if text := got.Message() + got.Warning; text != "" {
		b.Fatalf("the allowed call has the text %q, want none", text)
	}
}

func TestBefore_DeniesCallOfAgentThatIsNotAdmitted(t *testing.T) {
	h := governtest.NewOfflineHome(t)
	governtest.WantVerdict(t, h, "an admitted agent", governtest.ListCall(t), effect.Allow)

	governtest.SetPause(t, h, store.Pause{Agent: h.AgentID(governtest.Bot), Problem: "revoked", Denies: true})
	got := h.Before(t.Context(), governtest.ListCall(t))
	check.Equal(t, got.Verdict, effect.Deny)
	wantText(t, got.Reason, "revoked")
}
