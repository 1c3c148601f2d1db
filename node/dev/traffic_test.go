package dev

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/test/kit/check"
)

// TestExamples runs one session of each example agent. The region must refuse the steps that expect it, and no others.
func TestExamples(t *testing.T) {
	check.E2E(t)

	n, err := nodetest.Start(t.Context(), func(d *federation.Document) { d.Regions[0].Market = marketRules() })
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop()

	dir := t.TempDir()
	c, err := client.New(client.Config{URLs: []string{n.URL}, RetriesMax: retriesMax})
	if err := errors.Join(err, os.Mkdir(filepath.Join(dir, "operators"), 0o700), n.Operator.Save(filepath.Join(dir, "operators", "a.key"))); err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	f := &Federation{Config: Config{Dir: dir}, clients: map[string]*client.Client{"a": c}}
	if err := f.addExampleRules(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	for _, e := range examples() {
		agent, err := f.register(t.Context(), "a", e.id, e.owner, e.id+".key", e.team)
		for i := range e.steps {
			e.steps[i].took = 0
		}

		if err == nil {
			err = e.runSession(t.Context(), c, agent, func(s step, refusal error) error {
				if r, refused := errors.AsType[*pci.Reject](refusal); refused && r.Code != s.refused || !refused && s.refused != pci.Success {
					t.Errorf("%s, step %+v: got %v, want %v", e.id, s, refusal, s.refused)
				}
				return nil
			})
		}

		if err != nil {
			t.Fatalf("%s: %v", e.id, err)
		}
	}
}
