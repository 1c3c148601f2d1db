package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestSettings_NeedPassphrase weakens the guard with and without the approver's signature.
func TestSettings_NeedPassphrase(t *testing.T) {
	t.Parallel()
	const harm, receiver = "rm -rf /usr/lib", "http://127.0.0.1:1"
	u := upWithApprover(t)
	signs := func(args ...string) {
		t.Helper()
		if screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, args...); code != 0 {
			t.Fatalf("bizra %v: exit %d, the screen:\n%s", args, code, screen)
		}
	}
	shows := func(want string, unsigned bool) {
		t.Helper()
		if out := u.mustRun("status"); !strings.Contains(out, want) || strings.Contains(out, "unsigned") != unsigned {
			t.Errorf("bizra status prints\n%swant %q, and unsigned changes: %v", out, want, unsigned)
		}
	}
	config := filepath.Join(u.home, ".bizra", "hook.json")
	for _, args := range [][]string{
		{"hook", "mode", "observe"},
		{"hook", "export", receiver},
		{"up", "--observe", "--yes"},
		{"up", "--keep", "90d", "--archive", "none", "--yes"},
	} {
		if _, stderr, code := u.run(args...); code != 1 || !strings.Contains(stderr, "requires your signature") {
			t.Errorf("bizra %v without a terminal: exit %d, %s", args, code, stderr)
		}
	}
	signs("up", "--keep", "2d", "--archive", "none", "--yes")
	if out := u.mustRun("up", "--yes"); !strings.Contains(out, "30d; archive: none") {
		t.Errorf("after --keep 2d, bizra up prints\n%swant the 30d of history_days", out)
	}
	signs("up", "--keep", "90d", "--archive", "none", "--yes")
	shows("90 days; archive: none", false)
	signs("hook", "mode", "observe")
	observing, err := os.ReadFile(config)
	if err != nil || !u.isAllowed(harm) {
		t.Fatalf("the signed mode is not active (%v)", err)
	}
	u.mustRun("hook", "mode", "enforce")
	if err := os.WriteFile(config, observing, 0o600); err != nil || u.isAllowed(harm) {
		t.Errorf("the older mode is active again (%v)", err)
	}
	shows("mode: observe", true)
	renamed := filepath.Join(u.home, "b")
	if err := os.Link(filepath.Join(u.home, ".bizra", "bin", "bizra"), renamed); err != nil || u.isAllowed(renamed+" down") || !u.isAllowed(renamed+" status") {
		t.Errorf("the guard does not know bizra under another name (%v)", err)
	}
	signs("hook", "sign")
	signs("hook", "export", receiver)
	shows("calls are sent to "+receiver, false)
	u.mustRun("hook", "export", "off")

	region := Bootstrap(t, Options{Voters: 1})
	team := inviteWorkstation(region, region.Voters[0], "ada")
	if _, stderr, code := u.run("up", "--team", team, "--yes"); code != 1 || !strings.Contains(stderr, "requires your signature") {
		t.Errorf("bizra up --team without a terminal: exit %d, %s", code, stderr)
	}
	signs("up", "--team", team, "--yes")
	shows("sent to region", false)
	if err := os.Truncate(filepath.Join(u.home, ".bizra", "team.json"), 9); err != nil {
		t.Fatal(err)
	}
	signs("up", "--no-team", "--yes")
	shows("only on this machine", false)

	if err := os.Remove(filepath.Join(u.home, ".bizra", "approver.key")); err != nil || u.isAllowed(harm) {
		t.Errorf("without the approver's key, the mode observe is active (%v)", err)
	}
	shows("approver key: none", true)
	if screen, code := u.runInTerminal(nil, "up", "--approver"); code != 1 || !strings.Contains(screen, "bizra down") {
		t.Errorf("a new key while the guard runs: exit %d, the screen:\n%s", code, screen)
	}
}
