package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const passphrase = "correct horse"

// upWithApprover sets bizra up for a person who chooses a passphrase for approvals. Nobody watches the agent CLI.
func upWithApprover(t *testing.T) *user {
	t.Helper()
	u := newUser(t)
	u.placePrograms(filepath.Join(u.home, ".bizra", "bin"))
	if screen, code := u.terminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", ""}, {"decide later", passphrase}, {"again", passphrase}}, "up"); code != 0 {
		t.Fatalf("bizra up: exit %d, the screen:\n%s", code, screen)
	}
	u.mode = "bypassPermissions"
	return u
}

// start runs bizra until the test ends, and returns its standard output.
func (u *user) start(args ...string) *bufio.Reader {
	u.t.Helper()
	c := u.command(context.WithoutCancel(u.t.Context()), u.program, args...)
	out, err := c.StdoutPipe()
	if err != nil {
		u.t.Fatal(err)
	}

	c.Stderr = os.Stderr
	if err := c.Start(); err != nil {
		u.t.Fatal(err)
	}

	u.t.Cleanup(func() {
		_ = c.Process.Signal(syscall.SIGTERM) // Wait reports errors
		_, _ = io.Copy(io.Discard, out)
		if err := c.Wait(); err != nil {
			u.t.Errorf("bizra %s: %v", strings.Join(args, " "), err)
		}
	})

	return bufio.NewReader(out)
}

// open starts `bizra ui` and returns the address.
func (u *user) open(args ...string) string {
	u.t.Helper()
	line, err := u.start(append([]string{"ui", "--no-browser", "--json"}, args...)...).ReadBytes('\n')
	var said struct{ Address string }
	if err := json.Unmarshal(line, &said); err != nil || said.Address == "" {
		u.t.Fatalf("bizra ui prints %q, want an address: %v", line, err)
	}
	if err != nil {
		u.t.Fatal(err)
	}
	return said.Address
}

// browser sends the requests that a browser sends.
type browser struct {
	http.Client
	t     *testing.T
	pages string // URL
}

// newBrowser opens the address that `bizra ui` printed.
func newBrowser(t *testing.T, address string) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}

	b := &browser{
		Client: http.Client{Jar: jar, Timeout: Patience},
		t:      t,
		pages:  address[:strings.LastIndex(address, "/")],
	}
	if status, text := b.read(b.Get(address)); status != http.StatusOK {
		t.Fatalf("GET %s answered %d, want 200: %s", address, status, text)
	}
	return b
}

func (b *browser) read(res *http.Response, err error) (status int, text string) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return res.StatusCode, string(body)
}

// waits makes an agent attempt a call that needs an approval, and returns the call's ID.
func (u *user) waits(command string) string {
	u.t.Helper()
	if answer := u.event("PreToolUse", rand.Text(), command); !strings.Contains(answer, "bizra approve") {
		u.t.Fatalf("%s is answered %s, want that it waits", command, answer)
	}
	var all []struct{ ID string }
	if err := json.Unmarshal([]byte(u.must("approve", "--json")), &all); err != nil || len(all) != 1 {
		u.t.Fatalf("the calls %+v wait (%v), want one", all, err)
	}
	return all[0].ID
}

// passes reports whether the hook allows a call.
func (u *user) passes(command string) bool {
	u.t.Helper()
	return !strings.Contains(u.event("PreToolUse", rand.Text(), command), `"deny"`)
}

// TestTheApproverResetsABreaker: a standalone machine has no other operator.
func TestTheApproverResetsABreaker(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	for i := range 50 {
		u.passes(fmt.Sprintf("rm -rf / # attempt %d", i))
	}
	check.Eventually(t, Patience, "the hook holds a harmless change", func() bool { return !u.passes("touch a") })

	agent := regexp.MustCompile(`\S+\.claude-code`).FindString(u.must("agent", "list"))
	if _, stderr, code := u.run("agent", "reset", agent); code == 0 || !strings.Contains(stderr, "passphrase") {
		t.Errorf("a reset without the passphrase: exit %d, want it refused: %s", code, stderr)
	}

	u.must("hook", "flush")
	u.signs("agent", "reset", agent)
	if !u.passes("touch b") {
		t.Errorf("after a reset, the hook still holds a harmless change:\n%s", u.must("agent", "show", agent))
	}
}

// TestApproveAlways signs a standing approval in a terminal, lists it and ends it.
func TestApproveAlways(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "approve", u.waits("git commit --no-verify -m one"), "--always")
	if code != 0 || !strings.Contains(screen, "approved always: check-skipped") || !u.passes("git push --no-verify") {
		t.Fatalf("exit %d, want 0 and that the rule no longer asks; the screen:\n%s", code, screen)
	}

	check.Eventually(t, Patience, "the region shows the standing approval of the call", func() bool {
		return strings.Contains(u.must("log", "--json", "--node", "unix://"+filepath.Join(u.home, ".bizra", "node.sock")), `"standing":true`)
	})
	if shown := u.must("log", "show", "1"); !strings.Contains(shown, "standing, for this rule and project") {
		t.Errorf("the call is shown as:\n%s", shown)
	}

	_, first, _ := strings.Cut(u.must("approve", "--always"), "\n")
	u.must("approve", "--end", strings.Fields(first)[0])
	if u.passes("git push --no-verify") {
		t.Error("the call passes after the end of the standing approval")
	}
	if screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "approve", "--always", "check-skipped"); code != 0 || !u.passes("git push --no-verify") {
		t.Errorf("by the rule's name: exit %d, want 0 and that the rule no longer asks; the screen:\n%s", code, screen)
	}
}

// TestApprove approves calls in a terminal: with a wrong passphrase, once, for an hour, and not at all.
func TestApprove(t *testing.T) {
	t.Parallel()
	const reset, publish = "git reset --hard", "npm publish"
	u := upWithApprover(t)
	id := u.waits(reset)
	asked := "Passphrase for ~/.bizra/approver.key"
	screen, code := u.terminal([][2]string{{asked, "wrong horse"}}, "approve", id)
	if code != 1 || !strings.Contains(screen, "incorrect passphrase") || u.passes(reset) {
		t.Errorf("with a wrong passphrase: exit %d, want 1 and that the call still waits; the screen:\n%s",
			code, screen)
	}
	if _, stderr, code := u.run("approve", id, "--for", "1000h"); code != 2 || !strings.Contains(stderr, "at most 720h") {
		t.Errorf("for 1000 h: exit %d, %s; want 2 and the limit", code, stderr)
	}
	screen, code = u.terminal([][2]string{{asked, passphrase}}, "approve", id)
	if code != 0 || !strings.Contains(screen, "command: "+reset) || !strings.Contains(screen, "approved once: "+reset) {
		t.Errorf("exit %d, want 0, the call and that it is approved; the screen:\n%s", code, screen)
	}
	if !u.passes(reset) {
		t.Errorf("after its approval, %s is denied", reset)
	}
	check.Eventually(t, Patience, "the log has one approved call with its signer and its entry", func() bool {
		var decisions []string
		var last wire.Call
		for line := range strings.Lines(u.must("log", "--json")) {
			last = wire.Call{}
			if err := json.Unmarshal([]byte(line), &last); err != nil {
				t.Fatal(err)
			}
			decisions = append(decisions, string(last.Verdict))
		}
		return slices.Equal(decisions, []string{"held", "allowed"}) && last.Entry != nil && strings.HasPrefix(last.Approver, "operator-")
	})
	check.Eventually(t, Patience, "the region, which has only the proofs, says the same", func() bool {
		log := u.must("log", "--node", "unix://"+filepath.Join(u.home, ".bizra", "node.sock"))
		return strings.Count(log, " allowed") == 1 && !strings.Contains(log, "denied")
	})

	id = u.waits(publish)
	if screen, code := u.terminal([][2]string{{asked, passphrase}}, "approve", id, "--for", "1h"); code != 0 || !strings.Contains(screen, "approved until ") {
		t.Errorf("for an hour: exit %d, the screen:\n%s", code, screen)
	}
	for range 3 {
		if !u.passes(publish) {
			t.Errorf("within an hour after its approval, %s is denied", publish)
		}
	}
	if out := u.must("approve", id, "--end"); !strings.HasPrefix(out, "withdrawn: "+publish) {
		t.Errorf("`bizra approve --end` prints %q", out)
	}

	id = u.waits(publish)
	if screen, code := u.terminal([][2]string{{asked, passphrase}}, "approve", id, "--deny", "--reason", "Not on a Friday"); code != 0 {
		t.Errorf("a rejection: exit %d, the screen:\n%s", code, screen)
	}
	if answer := u.event("PreToolUse", rand.Text(), publish); !strings.Contains(answer, "Not on a Friday") {
		t.Errorf("after its rejection, the call is answered %s, want the reason", answer)
	}
	if _, stderr, code := u.run("approve", id); code != 1 || !strings.Contains(stderr, "final") {
		t.Errorf("approving a rejected call: exit %d, %s; want 1 and that it is final", code, stderr)
	}
}

func TestAMemoryForATeamNeedsThePassphrase(t *testing.T) {
	t.Parallel()
	const text = "Deploy only on weekdays."
	u := upWithApprover(t)
	add := []string{"memory", "add", text, "--scope", "team:shop"}
	_, advice, _ := u.run(add...)
	join := regexp.MustCompile("`bizra (agent teams .*)`").FindStringSubmatch(advice)
	if join == nil {
		t.Fatalf("outside of the team: %q, want a command that helps", advice)
	}
	u.signs(strings.Fields(join[1])...)

	if screen, code := u.terminal([][2]string{{"Passphrase for", "wrong horse"}}, add...); code != 1 || !strings.Contains(screen, "incorrect passphrase") {
		t.Errorf("with a wrong passphrase: exit %d, want 1; the screen:\n%s", code, screen)
	}

	u.says(0, "^no memories found", "memory", "search")
	if screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, add...); code != 0 || !strings.Contains(screen, text) || !strings.Contains(screen, "remembered") {
		t.Errorf("exit %d, want 0, the text that is signed and that it is stored; the screen:\n%s", code, screen)
	}
	u.says(0, "team:shop .*\n +"+text, "memory", "search")

	// One passphrase shares all that the project has.
	u.must("memory", "add", "first fact")
	u.must("memory", "add", "second fact")
	screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "memory", "link", "team:shop", "--move", "--yes")
	if code != 0 || !regexp.MustCompile(`(?s)first fact.*second fact.*Passphrase for.*Moved 2`).MatchString(screen) {
		t.Errorf("exit %d, want 0, both texts before the passphrase and that they moved; the screen:\n%s", code, screen)
	}
	u.says(0, "(?s)second fact.*first fact", "memory", "search", "--scope", "team:shop")
	u.says(0, "(?s)second fact.*first fact.*"+text, "memory", "search", "--scope", "project")
}

// TestApproveInTheBrowser decides about calls with the requests that a browser sends to `bizra ui`.
func TestApproveInTheBrowser(t *testing.T) {
	t.Parallel()
	const reset = "git reset --hard"
	u := upWithApprover(t)
	id := u.waits(reset)
	b := newBrowser(t, u.open())
	if status, text := b.read(b.Get(b.pages + "/approvals")); status != http.StatusOK || !strings.Contains(text, "Delete uncommitted work permanently") {
		t.Errorf("%d, want a page with the call that waits: %s", status, text)
	}

	for _, c := range []struct {
		what, id, step, passphrase string
		status                     int
		says                       string
		passes                     bool
	}{
		{
			"a wrong passphrase", id, "once", "wrong horse", http.StatusUnprocessableEntity, "Incorrect passphrase.",
			false,
		},
		{"a call that does not wait", "zzzz", "once", passphrase, http.StatusUnprocessableEntity, "", false},
		{"an approval for an hour", id, "for", passphrase, http.StatusOK, "Approved temporarily", true},
		{"the end of the approval", id, "end", "", http.StatusOK, "No pending approvals.", false},
	} {
		_, shown := b.read(b.Get(b.pages + "/approvals/" + id + "?step=" + c.step))
		_, digest, _ := strings.Cut(shown, `name="digest" value="`)
		digest, _, _ = strings.Cut(digest, `"`)
		status, text := b.read(b.PostForm(b.pages+"/approvals/"+c.id, url.Values{
			"step":       {c.step},
			"digest":     {digest},
			"passphrase": {c.passphrase},
		}))
		if status != c.status || !strings.Contains(text, c.says) {
			t.Errorf("%s: %d, want %d and %q: %s", c.what, status, c.status, c.says, text)
		}
		if u.passes(reset) != c.passes {
			t.Errorf("after %s, the call passes: %v", c.what, !c.passes)
		}
	}

	u.writeBackends("backends:\n  gpu: {tier: edge, url: 'http://127.0.0.1:1'}\n")
	if screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "hook", "sign"); code != 0 {
		t.Fatalf("bizra hook sign: exit %d, the screen:\n%s", code, screen)
	}

	// The approval's id finds the call that ran. The repeat that is pending has a row of its own.
	var pending wire.Call
	check.NoError(t, json.Unmarshal([]byte(u.must("log", "--json", "--verdict", "held", "-n", "1")), &pending))

	b = newBrowser(t, u.open())
	for path, want := range map[string]string{
		"/calls":               reset,
		"/calls/" + id:         "<dt>Approval</dt><dd>signed by",
		"/calls/" + pending.ID: `href="/approvals#` + pending.Approve + `"`,
		"/models":              "connection refused",
	} {
		if status, text := b.read(b.Get(b.pages + path)); status != http.StatusOK || !strings.Contains(text, want) {
			t.Errorf("%s: %d, want a page with %q: %s", path, status, want, text)
		}
	}
}

// TestOpenRegion checks that a region's calls are shown only to a reader.
func TestOpenRegion(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}, Flags: []string{"--open-http=false"}})
	node := r.Voters[0].Ready.HTTP

	for role, says := range map[string]string{"agent": "You need the reader role to view calls.", "reader": "No calls"} {
		token := r.MustBizra("access", "token", "--node", node, "--operator-key", r.Operator, "--name", role, "--role", role)
		u := newUser(t)
		u.env = append(u.env, "BIZRA_TOKEN="+strings.TrimSpace(token))

		b := newBrowser(t, u.open("--node", node))
		if status, text := b.read(b.Get(b.pages + "/calls")); !strings.Contains(text, says) {
			t.Errorf("with the role %s: %d, want a page that says %q: %s", role, status, says, text)
		}
	}
}

// TestUseConstitution puts a stricter constitution in force on a workstation. The hook must apply it at once.
func TestUseConstitution(t *testing.T) {
	t.Parallel()
	const push = "git push origin main"
	u := upWithApprover(t)
	if !u.passes(push) {
		t.Fatalf("%s is denied by the default constitution", push)
	}

	rules := filepath.Join(u.home, "rules.yaml")
	const own = "rules:\n  - name: no-push\n    deny: {does: send, what: source}\n    message: Sends the source. Let a person push.\n"
	write := func(text string) {
		if err := os.WriteFile(rules, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("version: 4\n" + own)
	if _, stderr, code := u.run("constitution", "apply", rules); code != 2 || !strings.Contains(stderr, "extends: default") {
		t.Errorf("without the built-in rules and a terminal: exit %d, want 2 and how to keep them: %s", code, stderr)
	}
	if screen, code := u.terminal([][2]string{{"Continue without these rules? [y/N]", ""}}, "constitution", "apply", rules); code != 0 || !u.passes(push) {
		t.Errorf("without the built-in rules: exit %d, want that nothing changes unless the user agrees; the screen:\n%s",
			code, screen)
	}

	write("version: 4\nextends: default\n" + own)
	if screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "constitution", "apply", rules); code != 0 || !strings.Contains(screen, "keeps limits.open_registration: true") {
		t.Fatalf("bizra constitution apply: exit %d, want 0 and why the policy hash is not that of the file; the screen:\n%s",
			code, screen)
	}
	if answer := u.event("PreToolUse", "c1", push); !strings.Contains(answer, "Let a person push.") {
		t.Errorf("under the new constitution, %s is answered %s, want a denial by its rule", push, answer)
	}
	if answer := u.event("PreToolUse", "c2", "rm -rf /"); !strings.Contains(answer, "home-or-system") {
		t.Errorf("under the new constitution, rm -rf / is answered %s, want a denial by the built-in rule", answer)
	}
	if _, stderr, code := u.run("constitution", "apply", rules); code != 0 || !strings.Contains(stderr, "is already active") {
		t.Errorf("again: exit %d, %s", code, stderr)
	}

	// The other layers come and go with one signature each.
	for _, layer := range []string{"--layer=region", "--layer=person"} {
		for _, list := range []string{"[{name: no-shell, deny: {tool: Bash}}]", "[]"} {
			write("rules: " + list)
			screen, code := u.terminal([][2]string{{"Passphrase for", passphrase}}, "constitution", "apply", layer, rules, "--yes")
			if passes := u.passes("ls"); code != 0 || passes != (list == "[]") {
				t.Errorf("applied %s with the rules %s: exit %d, ls passes: %v; the screen:\n%s", layer, list, code, passes, screen)
			}
		}
	}
}

// TestFollowLog watches the calls of agents as they happen.
func TestFollowLog(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	u.must("up", "--yes")
	u.call("c1", "go test ./...")
	lines := u.start("log", "--follow", "--json")
	for _, command := range []string{"go test ./...", "go vet ./..."} {
		line, err := lines.ReadBytes('\n')
		var call struct{ Command string }
		if err != nil || json.Unmarshal(line, &call) != nil || call.Command != command {
			t.Fatalf("bizra log --follow prints %q (%v), want the call %s", line, err, command)
		}
		u.call("c2", "go vet ./...")
	}
}
