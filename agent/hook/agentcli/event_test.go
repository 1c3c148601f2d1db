package agentcli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRecordedEvents(t *testing.T) {
	files, err := filepath.Glob("testdata/events/*.json")
	if err != nil || len(files) < 50 {
		t.Fatalf("%d files: %v", len(files), err)
	}

	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimSuffix(filepath.Base(path), ".json")
		cli, _, _ := strings.Cut(name, "-")
		e, err := ParseEvent("", text)
		if err != nil || e.CLI != cli || e.Session == "" {
			t.Errorf("ParseEvent of %s = %+v, %v; want an event of %s with a session", name, e, err, cli)
		}
	}
}
