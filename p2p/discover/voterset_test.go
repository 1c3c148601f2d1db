package discover

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// FuzzStoredVoters reads a node's file. It is either usable, or the error says what to do.
func FuzzStoredVoters(f *testing.F) {
	f.Add(`{"a":{"voters":{"` + strings.Repeat("1", 64) + `":[]}}}`)
	f.Add(`{"a":{"retired":["x"]}}`)
	f.Add(`{"a":null}`)
	f.Fuzz(func(t *testing.T, text string) {
		path := filepath.Join(t.TempDir(), "voters.json")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadChanges(path); err != nil && !strings.Contains(err.Error(), "delete it") {
			t.Errorf("the error gives no advice: %v", err)
		}
	})
}
