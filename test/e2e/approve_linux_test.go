package e2e

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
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
	if screen, code := u.runInTerminal([][2]string{{"[Y/n]", ""}, {"memory tools? [y/N]", ""}, {"decide later", passphrase}, {"again", passphrase}}, "up"); code != 0 {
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

// attemptHeldCall makes an agent attempt a call that needs an approval, and returns the call's ID.
func (u *user) attemptHeldCall(command string) string {
	u.t.Helper()
	if answer := u.runHook("PreToolUse", rand.Text(), command); !strings.Contains(answer, "bizra approve") {
		u.t.Fatalf("%s is answered %s, want that it waits", command, answer)
	}
	var all []struct{ ID string }
	if err := json.Unmarshal([]byte(u.mustRun("approve", "--json")), &all); err != nil || len(all) != 1 {
		u.t.Fatalf("the calls %+v wait (%v), want one", all, err)
	}
	return all[0].ID
}

// isAllowed reports whether the hook allows a call.
func (u *user) isAllowed(command string) bool {
	u.t.Helper()
	return !strings.Contains(u.runHook("PreToolUse", rand.Text(), command), `"deny"`)
}

// TestApprover_ResetsCircuitBreaker: a standalone machine has no other operator.
func TestApprover_ResetsCircuitBreaker(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	for i := range 50 {
		u.isAllowed(fmt.Sprintf("rm -rf / # attempt %d", i))
	}
	check.Eventually(t, Patience, "the hook holds a harmless change", func() bool { return !u.isAllowed("touch a") })

	agent := regexp.MustCompile(`\S+\.claude-code`).FindString(u.mustRun("agent", "list"))
	if _, stderr, code := u.run("agent", "reset", agent); code == 0 || !strings.Contains(stderr, "passphrase") {
		t.Errorf("a reset without the passphrase: exit %d, want it refused: %s", code, stderr)
	}

	u.mustRun("hook", "flush")
	u.runWithPassphrase("agent", "reset", agent)
	if !u.isAllowed("touch b") {
		t.Errorf("after a reset, the hook still holds a harmless change:\n%s", u.mustRun("agent", "show", agent))
	}
}

// TestApprove_StandingApproval signs a standing approval in a terminal, lists it and ends it.
func TestApprove_StandingApproval(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "approve", u.attemptHeldCall("git commit --no-verify -m one"), "--always")
	if code != 0 || !strings.Contains(screen, "approved always: check-skipped") || !u.isAllowed("git push --no-verify") {
		t.Fatalf("exit %d, want 0 and that the rule no longer asks; the screen:\n%s", code, screen)
	}

	check.Eventually(t, Patience, "the region shows the standing approval of the call", func() bool {
		return strings.Contains(u.mustRun("log", "--json", "--node", "unix://"+filepath.Join(u.home, ".bizra", "node.sock")), `"standing":true`)
	})
	if shown := u.mustRun("log", "show", "1"); !strings.Contains(shown, "standing, for this rule and project") {
		t.Errorf("the call is shown as:\n%s", shown)
	}

	_, first, _ := strings.Cut(u.mustRun("approve", "--always"), "\n")
	u.mustRun("approve", "--end", strings.Fields(first)[0])
	if u.isAllowed("git push --no-verify") {
		t.Error("the call passes after the end of the standing approval")
	}
	if screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "approve", "--always", "check-skipped"); code != 0 || !u.isAllowed("git push --no-verify") {
		t.Errorf("by the rule's name: exit %d, want 0 and that the rule no longer asks; the screen:\n%s", code, screen)
	}
}

func TestLogShow_ChecksApproverAgainstLedger(t *testing.T) {
	t.Parallel()
	u := upWithApprover(t)
	u.runWithPassphrase("approve", u.attemptHeldCall("npm publish"))
	check.Equal(t, u.isAllowed("npm publish"), true)

	// In a personal region, the user approves with an operator key. The ledger names no person for such a key.
	check.Eventually(t, Patience, "the ledger confirms the key", func() bool {
		return strings.Contains(u.mustRun("log", "show", "1"), "the approver's key but not their name")
	})

	if held := u.mustRun("log", "show", "2"); !strings.Contains(held, "does not identify the approver") {
		t.Errorf("the proof of the held call is said to confirm its approver:\n%s", held)
	}
}

// TestApprove_InTerminal approves calls in a terminal: with a wrong passphrase, once, for an hour, and not at all.
func TestApprove_InTerminal(t *testing.T) {
	t.Parallel()
	const reset, publish = "git reset --hard", "npm publish"
	u := upWithApprover(t)
	id := u.attemptHeldCall(reset)
	asked := "Passphrase for ~/.bizra/approver.key"
	screen, code := u.runInTerminal([][2]string{{asked, "wrong horse"}}, "approve", id)
	if code != 1 || !strings.Contains(screen, "incorrect passphrase") || u.isAllowed(reset) {
		t.Errorf("with a wrong passphrase: exit %d, want 1 and that the call still waits; the screen:\n%s",
			code, screen)
	}
	if _, stderr, code := u.run("approve", id, "--for", "1000h"); code != 2 || !strings.Contains(stderr, "at most 720h") {
		t.Errorf("for 1000 h: exit %d, %s; want 2 and the limit", code, stderr)
	}
	screen, code = u.runInTerminal([][2]string{{asked, passphrase}}, "approve", id)
	if code != 0 || !strings.Contains(screen, "command: "+reset) || !strings.Contains(screen, "approved once: "+reset) {
		t.Errorf("exit %d, want 0, the call and that it is approved; the screen:\n%s", code, screen)
	}
	if !u.isAllowed(reset) {
		t.Errorf("after its approval, %s is denied", reset)
	}
	check.Eventually(t, Patience, "the log has one approved call with its signer and its entry", func() bool {
		var decisions []string
		var last wire.Call
		for line := range strings.Lines(u.mustRun("log", "--json")) {
			last = wire.Call{}
			if err := json.Unmarshal([]byte(line), &last); err != nil {
				t.Fatal(err)
			}
			decisions = append(decisions, string(last.Verdict))
		}
		return slices.Equal(decisions, []string{"held", "allowed"}) && last.Entry != nil && strings.HasPrefix(last.Approver, "operator-")
	})
	check.Eventually(t, Patience, "the region, which has only the proofs, says the same", func() bool {
		log := u.mustRun("log", "--node", "unix://"+filepath.Join(u.home, ".bizra", "node.sock"))
		return strings.Count(log, " allowed") == 1 && !strings.Contains(log, "denied")
	})

	id = u.attemptHeldCall(publish)
	if screen, code := u.runInTerminal([][2]string{{asked, passphrase}}, "approve", id, "--for", "1h"); code != 0 || !strings.Contains(screen, "approved until ") {
		t.Errorf("for an hour: exit %d, the screen:\n%s", code, screen)
	}
	for range 3 {
		if !u.isAllowed(publish) {
			t.Errorf("within an hour after its approval, %s is denied", publish)
		}
	}
	if out := u.mustRun("approve", id, "--end"); !strings.HasPrefix(out, "withdrawn: "+publish) {
		t.Errorf("`bizra approve --end` prints %q", out)
	}

	id = u.attemptHeldCall(publish)
	if screen, code := u.runInTerminal([][2]string{{asked, passphrase}}, "approve", id, "--deny", "--reason", "Not on a Friday"); code != 0 {
		t.Errorf("a rejection: exit %d, the screen:\n%s", code, screen)
	}
	if answer := u.runHook("PreToolUse", rand.Text(), publish); !strings.Contains(answer, "Not on a Friday") {
		t.Errorf("after its rejection, the call is answered %s, want the reason", answer)
	}
	if _, stderr, code := u.run("approve", id); code != 1 || !strings.Contains(stderr, "final") {
		t.Errorf("approving a rejected call: exit %d, %s; want 1 and that it is final", code, stderr)
	}
}

// TestApprove_InBrowser decides about calls with the requests that a browser sends to `bizra ui`.
func TestApprove_InBrowser(t *testing.T) {
	t.Parallel()
	const reset = "git reset --hard"
	u := upWithApprover(t)
	id := u.attemptHeldCall(reset)
	b := newBrowser(t, u.startUI())
	if status, text := b.read(b.Get(b.pages + "/approvals")); status != http.StatusOK || !strings.Contains(text, "cannot be undone") {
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
		if u.isAllowed(reset) != c.passes {
			t.Errorf("after %s, the call passes: %v", c.what, !c.passes)
		}
	}

	u.writeBackends("backends:\n  gpu: {tier: edge, url: 'http://127.0.0.1:1'}\n")
	if screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "hook", "sign"); code != 0 {
		t.Fatalf("bizra hook sign: exit %d, the screen:\n%s", code, screen)
	}

	// The approval's id finds the call that ran. The repeat that is pending has a row of its own.
	var pending wire.Call
	check.NoError(t, json.Unmarshal([]byte(u.mustRun("log", "--json", "--verdict", "held", "-n", "1")), &pending))

	b = newBrowser(t, u.startUI())
	for path, want := range map[string]string{
		"/calls":               reset,
		"/calls/" + id:         "<dt>Approval</dt><dd>signed by",
		"/calls/" + pending.ID: `href="/approvals/` + pending.Approve + `"`,
		"/models":              "connection refused",
	} {
		if status, text := b.read(b.Get(b.pages + path)); status != http.StatusOK || !strings.Contains(text, want) {
			t.Errorf("%s: %d, want a page with %q: %s", path, status, want, text)
		}
	}
}

func TestApprover_NewLedgerKeepsMemories(t *testing.T) {
	t.Parallel()
	for _, isStopped := range []bool{false, true} {
		u := newUser(t)
		u.up()
		u.mustRun("memory", "add", "The tests need Postgres.")
		if isStopped {
			u.mustRun("down", "--yes")
		}

		chooses := [][2]string{{"Passphrase (leave empty", passphrase}, {"again", passphrase}}
		if screen, code := u.runInTerminal(chooses, "up", "--yes", "--approver"); code != 0 {
			t.Fatalf("bizra up --approver: exit %d, want 0; the screen:\n%s", code, screen)
		}
		if found := u.mustRun("memory", "search", "postgres"); !strings.Contains(found, "need Postgres") {
			t.Errorf("stopped %t: the new ledger has the memories %q", isStopped, found)
		}
	}
}
