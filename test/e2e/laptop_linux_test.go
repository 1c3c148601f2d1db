package e2e

import (
	"strings"
	"testing"
)

// TestApproveWithOpenRegistration: agents register themselves there, but an approver needs an operator, and the owner of the agents.
func TestApproveWithOpenRegistration(t *testing.T) {
	t.Parallel()
	const reset = "git reset --hard"
	r := Found(t, Options{Voters: 1, Federation: []string{"--open-registration"}})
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
