package governtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// Bot is the agent of most calls.
const Bot = "bot"

// The default constitution denies DeniedCommand, and requires approval for AskedCommand.
const (
	DeniedCommand = "rm -rf ~/Documents"
	AskedCommand  = "git reset --hard"
)

// LeakedToken has the format of a GitHub token, so the guard treats it as a secret.
const LeakedToken = "ghp_" + "k7Rm2Vq9Lp4Zs8Wd3Hn6Bc1Jf5Gt0YuAe2Xo"

// NewCall returns a call of [Bot] in session "s", with a new ID. input is JSON.
func NewCall(t *testing.T, tool, input string) *policy.Call {
	t.Helper()
	v, err := policy.ParseInput([]byte(input))
	noError(t, err)
	return &policy.Call{Agent: "bot", Session: "s", ID: store.NewID(), Tool: tool, Input: v, Dir: "/home/ada/shop"}
}

// CallWithID returns a call of agent "a" in session "1". args is JSON.
func CallWithID(t testing.TB, id, tool, args string) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput([]byte(args))
	noError(t, err)
	return &policy.Call{Agent: "a", Session: "1", ID: id, Tool: tool, Input: input, Dir: "/home/ada/shop"}
}

// BashCall is [NewCall] for a shell command.
func BashCall(t *testing.T, text string) *policy.Call {
	t.Helper()
	return NewCall(t, "Bash", fmt.Sprintf(`{"command":%q}`, text))
}

// ListCall returns a harmless call of [Bot] in session "s1", with a new ID and without a directory.
func ListCall(t *testing.T) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput([]byte(`{"command":"ls"}`))
	noError(t, err)
	return &policy.Call{Agent: Bot, Session: "s1", ID: store.NewID(), Tool: "Bash", Input: input}
}

// ShellCall returns a shell command of agent "planner" in session "s1". id may be empty.
func ShellCall(t testing.TB, id, command string) *policy.Call {
	t.Helper()
	input, err := policy.ParseInput(homefile.Marshal(map[string]string{"command": command}))
	if err != nil {
		t.Fatal(err)
	}
	return &policy.Call{Agent: "planner", Session: "s1", ID: id, Tool: "Bash", Input: input, Dir: "/home/ada/shop"}
}

// CallWithSecret returns a call that has a value in place of TOKEN.
func CallWithSecret(t *testing.T, tool, input, value string) *policy.Call {
	t.Helper()
	call := NewCall(t, tool, strings.ReplaceAll(input, "TOKEN", value))
	call.CanAsk = true // a prompt approval must not be enough
	return call
}

// SkipsCheck is a command for which the default rule check-skipped requires approval.
const SkipsCheck = "git commit --no-verify -m x"

// MakeTwoProjects returns two repositories side by side. The first has a directory, a link to the second, and a
// repository of its own.
func MakeTwoProjects(t *testing.T) (shop, other string) {
	t.Helper()
	root, err := filepath.EvalSymlinks(t.TempDir())
	t.Setenv("HOME", root) // the guard does not ask about a repository in a temporary directory
	shop, other = root+"/shop", root+"/other"
	noError(t, err,
		os.MkdirAll(shop+"/.git", homefile.DirMode),
		os.MkdirAll(shop+"/src", homefile.DirMode),
		os.MkdirAll(shop+"/nested/.git", homefile.DirMode),
		os.MkdirAll(other+"/.git", homefile.DirMode),
		os.Symlink(other, shop+"/link"))
	return shop, other
}

// CommandIn returns a shell command that runs in a directory, from an integration that can ask a person.
func CommandIn(t *testing.T, agent, dir, command string) *policy.Call {
	t.Helper()
	input, err := pci.FromGo(map[string]any{"command": command})
	noError(t, err)
	return &policy.Call{
		Agent:   agent,
		Session: "s",
		ID:      store.NewID(),
		Tool:    "Bash",
		Input:   input,
		Dir:     dir,
		CanAsk:  true,
	}
}

// WantVerdict checks the governor's verdict on a call. when names the situation in the failure message.
func WantVerdict(t *testing.T, h *Home, when string, c *policy.Call, want effect.Verdict) {
	t.Helper()
	if got := h.Before(t.Context(), c); got.Verdict != want {
		t.Errorf("%s: %+v, want %s", when, got, want)
	}
}

// RunCall passes a call through the governor and reports its success. It ends the test unless the call is allowed.
func RunCall(t *testing.T, h *Home, c *policy.Call) {
	t.Helper()
	if d := h.Before(t.Context(), c); d.Verdict != effect.Allow {
		t.Fatalf("the decision about %+v is %+v, want that it runs", c, d)
	}
	noError(t, h.After(t.Context(), c, govern.Result{Output: c.Input.AppendCanonical(nil)}))
}

// CallIDOf returns the call ID in the name of a request.
func CallIDOf(name string) string {
	id, _, _ := strings.Cut(name, "-")
	return id
}

// IsSameRequest reports whether two approval IDs name the same request. On a slow machine, the guard may respond before
// the region has confirmed a request, and then knows only the call ID.
func IsSameRequest(a, b string) bool {
	return a == b || a == CallIDOf(b) || b == CallIDOf(a)
}
