package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestConstitution_AppliesOnWorkstation activates a stricter constitution on a workstation. The hook must apply it at
// once.
func TestConstitution_AppliesOnWorkstation(t *testing.T) {
	t.Parallel()
	const push = "git push origin main"
	u := upWithApprover(t)
	if !u.isAllowed(push) {
		t.Fatalf("%s is denied by the default constitution", push)
	}

	rules := filepath.Join(u.home, "rules.yaml")
	const own = "rules:\n  - name: no-push\n    deny: {does: send, what: source}\n    message: Sends the source. Let a person push.\n"
	write := func(text string) {
		if err := os.WriteFile(rules, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("version: 1\n" + own)
	if _, stderr, code := u.run("constitution", "apply", rules); code != 2 || !strings.Contains(stderr, "extends: default") {
		t.Errorf("without the built-in rules and a terminal: exit %d, want 2 and how to keep them: %s", code, stderr)
	}
	if screen, code := u.runInTerminal([][2]string{{"Continue without these rules? [y/N]", ""}}, "constitution", "apply", rules); code != 0 || !u.isAllowed(push) {
		t.Errorf("without the built-in rules: exit %d, want that nothing changes unless the user agrees; the screen:\n%s",
			code, screen)
	}

	write("version: 1\nextends: default\n" + own)
	if screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "constitution", "apply", rules); code != 0 || !strings.Contains(screen, "keeps limits.open_registration: true") {
		t.Fatalf("bizra constitution apply: exit %d, want 0 and why the policy hash is not that of the file; the screen:\n%s",
			code, screen)
	}
	if answer := u.runHook("PreToolUse", "c1", push); !strings.Contains(answer, "Let a person push.") {
		t.Errorf("under the new constitution, %s is answered %s, want a denial by its rule", push, answer)
	}
	if answer := u.runHook("PreToolUse", "c2", "rm -rf /"); !strings.Contains(answer, "home-or-system") {
		t.Errorf("under the new constitution, rm -rf / is answered %s, want a denial by the built-in rule", answer)
	}
	if _, stderr, code := u.run("constitution", "apply", rules); code != 0 || !strings.Contains(stderr, "is already active") {
		t.Errorf("again: exit %d, %s", code, stderr)
	}

	// The other layers come and go with one signature each.
	for _, layer := range []string{"--layer=region", "--layer=person"} {
		for _, list := range []string{"[{name: no-shell, deny: {tool: Bash}}]", "[]"} {
			write("rules: " + list)
			screen, code := u.runInTerminal([][2]string{{"Passphrase for", passphrase}}, "constitution", "apply", layer, rules, "--yes")
			if passes := u.isAllowed("ls"); code != 0 || passes != (list == "[]") {
				t.Errorf("applied %s with the rules %s: exit %d, ls passes: %v; the screen:\n%s", layer, list, code, passes, screen)
			}
		}
	}
}
