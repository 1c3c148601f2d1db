package e2e

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// runWithPassphrase runs a command that asks for the passphrase once, and returns the screen.
func (u *user) runWithPassphrase(args ...string) string {
	u.t.Helper()
	screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, args...)
	if code != 0 {
		u.t.Fatalf("bizra %s: exit %d, want 0; the screen:\n%s", args[0], code, screen)
	}
	return screen
}

// TestWorkstation_ApprovesOnceAccepted chooses its passphrase after joining. With open registration, an agent that the
// workstation did not register would be its own owner, and nobody could approve its calls.
func TestWorkstation_ApprovesOnceAccepted(t *testing.T) {
	t.Parallel()
	const reset, waits = "git reset --hard", "`bizra access accept ada.approver`"
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}})
	voter, u := r.Voters[0], newUser(t)
	u.mustRun("up", "--yes", "--team", inviteWorkstation(r, voter, "ada"))

	chooses := [][2]string{{"Passphrase (leave empty", passphrase}, {"again", passphrase}}
	if screen, code := u.runInTerminal(chooses, "up", "--yes", "--approver"); code != 0 || !strings.Contains(screen, waits) {
		t.Fatalf("bizra up --yes --approver: exit %d, want 0 and that the key waits; the screen:\n%s", code, screen)
	}
	if out := u.mustRun("status"); !strings.Contains(out, waits) {
		t.Errorf("bizra status prints\n%swant that the key waits", out)
	}

	id := u.attemptHeldCall(reset)
	screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "approve", id)
	if code == 0 || !strings.Contains(screen, "has not accepted your approver key") {
		t.Errorf("bizra approve with a key that waits: exit %d, want a refusal; the screen:\n%s", code, screen)
	}

	operateAt(r, voter, "access", "accept", "ada.approver", "--yes")
	u.runWithPassphrase("approve", id)
	if out := u.mustRun("status"); !u.isAllowed(reset) || strings.Contains(out, waits) {
		t.Errorf("after the key was accepted, the approved call is denied, or the key still waits:\n%s", out)
	}

	_, id, _ = strings.Cut(u.sdkCall("shop", "refund_payment"), "bizra approve ")
	id, _, _ = strings.Cut(id, "`")
	u.runWithPassphrase("approve", id)
}

func TestWorkstation_LogHasCurrentStateOfApproval(t *testing.T) {
	t.Parallel()
	r := Bootstrap(t, Options{Voters: 1})
	voter, u := r.Voters[0], newUser(t)
	u.mustRun("up", "--yes", "--team", inviteWorkstation(r, voter, "ada"))
	u.runInTerminal([][2]string{{"Passphrase (leave empty", passphrase}, {"again", passphrase}}, "up", "--yes", "--approver")
	operateAt(r, voter, "access", "accept", "ada.approver", "--yes")

	expectState := func(want string, source ...string) {
		t.Helper()
		check.Eventually(t, Patience, "the log says "+want, func() bool {
			out := u.mustRun(append([]string{"log", "--json", "--verdict", "held"}, source...)...)
			return strings.Contains(out, `"request_state":"`+want+`"`)
		})
	}

	u.runWithPassphrase("approve", u.attemptHeldCall("git reset --hard"))
	expectState("approved")

	operateAt(r, voter, "access", "revoke", "ada.approver", "--yes")
	expectState("waiting")
	if shown := u.mustRun("log", "show", "1"); !strings.Contains(shown, "pending") {
		t.Errorf("bizra log show prints\n%swant a pending request", shown)
	}
	expectState("waiting", "--node", voter.Ready.HTTP)

	if u.isAllowed("git reset --hard HEAD~1") {
		t.Fatal("the second call ran without an approval")
	}
	u.mustRun("hook", "flush")
	u.runWithPassphrase("up", "--no-team", "--yes")
	if out := u.mustRun("log", "--json"); strings.Count(out, `"request_state":"withdrawn"`) != 2 {
		t.Errorf("after leaving the team, bizra log prints\n%swant two withdrawn requests", out)
	}
	expectState("withdrawn", "--node", voter.Ready.HTTP)
}

// TestWorkstation_WithNodeVariableSet: $BIZRA_NODE is still set from the tour when the user turns to the agents of this
// machine.
func TestWorkstation_WithNodeVariableSet(t *testing.T) {
	t.Parallel()
	r, u := Bootstrap(t, Options{Voters: 1}), newUser(t)
	u.up()
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)
	id := strings.Fields(strings.Split(u.mustRun("log"), "\n")[1])[0]
	u.env = append(u.env, "BIZRA_NODE="+r.Voters[0].Ready.HTTP)
	u.mustRun("bundle", "--call", id, "--wait", "attested")
	if out := u.mustRun("log", "show", id); !strings.Contains(out, "matches the signed proof in the ledger") || !strings.Contains(out, "--node unix://") {
		t.Errorf("bizra log show must use the ledger of the call, and name it in its commands:\n%s", out)
	}

	for _, command := range []string{"log", "status", "memory search"} {
		if screen, _ := u.runInTerminal(nil, strings.Fields(command)...); !strings.Contains(screen, "$BIZRA_NODE.") {
			t.Errorf("bizra %s does not say whose ledger it shows:\n%s", command, screen)
		}
	}
}
