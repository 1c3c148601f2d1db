package daemon

import (
	"os"
	"path/filepath"
	"testing"
)

func TestReload_DropsDeletedRuleIfFileIsInvalid(t *testing.T) {
	d := &Daemon{given: NewOptions()}
	d.given.file = filepath.Join(t.TempDir(), "node.yaml")
	const notYAML = "oidc-role:\n  - reader=groups=developers\n#  - operator=groups=sre\n\t[\n"
	if err := os.WriteFile(d.given.file, []byte(notYAML), 0o600); err != nil {
		t.Fatal(err)
	}

	keeps := d.stillWritten()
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
