package e2e

import (
	"strings"
	"testing"
)

// TestApproveWithOpenRegistration: agents register themselves there, but an approver needs an operator, and the owner
// of the agents.
func TestApproveWithOpenRegistration(t *testing.T) {
	t.Parallel()
	const reset = "git reset --hard"
	r := Bootstrap(t, Options{Voters: 1, Federation: []string{"--open-registration"}})
	u := upWithApprover(t)
	signs := [][2]string{{"passphrase of", passphrase}}
	if screen, code := u.terminal([][2]string{{"passphrase of", passphrase}}, "join", r.Voters[0].Ready.Address); code != 0 || !strings.Contains(screen, "--approver-agent") {
		t.Fatalf("bizra join: exit %d, want 0 and the command for the approver's key; the screen:\n%s", code, screen)
	}
	u.call("c1", "go test ./...")
	u.awaitRecorded(r.Voters[0].Client(), 1)
	id := u.waits(reset)
	registerLaptop(t, r, r.Voters[0], u.must("join"))
	if screen, code := u.terminal(signs, "approve", id); code != 0 || !u.passes(reset) {
		t.Errorf("bizra approve: exit %d, want 0 and that the call passes; the screen:\n%s", code, screen)
	}
	if out := u.must("join"); strings.Contains(out, "agent register") {
		t.Errorf("after the registration, bizra join prints %s", out)
	}

	// The agent of an SDK comes later, and registers itself.
	reason := u.sdkCall("shop", "refund_payment")
	_, id, _ = strings.Cut(reason, "bizra approve ")
	id, _, _ = strings.Cut(id, "`")
	u.must("hook", "flush")
	if screen, code := u.terminal(signs, "approve", id); code != 3 || !strings.Contains(screen, "not registered for your owner") {
		t.Errorf("bizra approve: exit %d, want 3 and advice; the screen:\n%s", code, screen)
	}
	registerLaptop(t, r, r.Voters[0], u.must("join"))
	if screen, code := u.terminal(signs, "approve", id); code != 0 {
		t.Errorf("bizra approve after the registration: exit %d, want 0; the screen:\n%s", code, screen)
	}
}

// TestVariableNamesAnotherLedger: $BIZRA_NODE is still set from the tour when the user turns to the agents of this
// machine.
func TestVariableNamesAnotherLedger(t *testing.T) {
	t.Parallel()
	r, u := Bootstrap(t, Options{Voters: 1}), newUser(t)
	u.up()
	u.call("c1", "git status")
	u.awaitRecorded(u.client(), 1)
	id := strings.Fields(strings.Split(u.must("log"), "\n")[1])[0]
	u.env = append(u.env, "BIZRA_NODE="+r.Voters[0].Ready.HTTP)
	u.must("bundle", "--call", id, "--wait")
	if out := u.must("log", "show", id); !strings.Contains(out, "the signed proof in the ledger says the same") || !strings.Contains(out, "--node unix://") {
		t.Errorf("bizra log show must use the ledger of the call, and name it in its commands:\n%s", out)
	}

	for _, command := range []string{"log", "status", "memory"} {
		if screen, _ := u.terminal(nil, command); !strings.Contains(screen, "$BIZRA_NODE.") {
			t.Errorf("bizra %s does not say whose ledger it shows:\n%s", command, screen)
		}
	}
}
