package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestReload_DropsDeletedRuleIfFileIsInvalid(t *testing.T) {
	d := &Daemon{given: NewOptions()}
	d.given.file = filepath.Join(t.TempDir(), "node.yaml")
	const notYAML = "oidc-role:\n  - reader=groups=developers\n#  - operator=groups=sre\n\t[\n"
	if err := os.WriteFile(d.given.file, []byte(notYAML), 0o600); err != nil {
		t.Fatal(err)
	}

	keeps := d.stillConfiguredFunc()
	for rule, want := range map[string]bool{
		"reader=groups=developers": true,
		"reader=groups=dev":        false,
		"operator=groups=sre":      false,
	} {
		if got := keeps(rule); got != want {
			t.Errorf("the node keeps %s: got %v, want %v", rule, got, want)
		}
	}
}

// TestReload_ReportsAccessChangesThatNeedRestart: an operator must not believe that a former provider is locked out.
func TestReload_ReportsAccessChangesThatNeedRestart(t *testing.T) {
	dir := t.TempDir()
	given := NewOptions()
	check.NoError(t, given.Flags().Set("config", filepath.Join(dir, "node.yaml")))
	configure := func(issuer, rule string) {
		text := fmt.Sprintf("data-dir: %s\noidc-issuer: %s\noidc-client: bizra\noidc-role: [%s]\n", dir, issuer, rule)
		check.NoError(t, os.WriteFile(given.file, []byte(text), 0o600))
	}

	configure("https://id.example", "reader=groups=dev")
	started := check.Must(given.Resolve())
	d := &Daemon{given: given, started: started, valid: started, control: check.Must(started.Config()).API.SSO}

	for _, step := range []struct{ issuer, rule, wantErr, wantRule string }{
		{"https://id.example", "reader=groups=sre", "<nil>", "reader=groups=sre"},
		{"https://id.example", "reader", "must be ROLE=CLAIM=VALUE", "reader=groups=sre"},
		{"https://other.example", "reader=groups=sre", "restart the node to change oidc-issuer", "reader=groups=sre"},
	} {
		configure(step.issuer, step.rule)
		err := d.reloadOptions()
		if !strings.Contains(fmt.Sprint(err), step.wantErr) || d.valid.oidcRole[0] != step.wantRule {
			t.Errorf("%+v: got %v, and the last valid rules are %v", step, err, d.valid.oidcRole)
		}
	}
}
