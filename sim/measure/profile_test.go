package measure

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/sim"
)

func TestProfiles(t *testing.T) {
	p := &Profiles{Prefix: filepath.Join(t.TempDir(), "p")}
	for _, phase := range []string{sim.PhaseBootstrap, sim.PhaseBootstrap, sim.PhaseLive} {
		if err := p.EnterPhase(phase); err != nil {
			t.Fatal(err)
		}
	}

	if err := p.End(); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"cpu-bootstrap", "cpu-catching-up", "heap", "goroutine"} {
		if text, err := os.ReadFile(p.Prefix + "-" + name + ".pprof"); err != nil || len(text) == 0 {
			t.Errorf("the profile %s has %d bytes: %v", name, len(text), err)
		}
	}

	lost := &Profiles{Prefix: filepath.Join(p.Prefix, "no", "directory")}
	if lost.EnterPhase(sim.PhaseBootstrap) == nil {
		t.Error("no error for a directory that does not exist")
	}
}
