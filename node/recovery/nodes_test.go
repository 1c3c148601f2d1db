package recovery

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/node/datadir"
)

func TestCheckMajority_RefusesWhileRegionCanRun(t *testing.T) {
	for name, c := range map[string]struct {
		running          int // of the two other voters
		needsKeys, stale bool
		says             string // "": the recovery may continue
	}{
		"both run":                  {2, false, false, "nothing is lost"},
		"both run without keys":     {2, true, false, "would lose the proofs"},
		"both run, this disk stale": {2, false, true, "only this voter's disk is old"},
		"one runs":                  {1, false, false, "Restart this node"},
		"one runs without keys":     {1, true, false, ""},
		"one runs, this disk stale": {1, false, true, ""},
		"none runs":                 {0, false, false, ""},
	} {
		r := &Recovery{dataDir: &datadir.DataDir{Identity: datadir.Identity{Role: datadir.RoleVoter}}, stale: c.stale}
		r.Report.Nodes = []NodeReport{{running: c.running > 0}, {running: c.running > 1}}
		voters := make([]registry.Voter, 3)

		err := r.checkMajority(survivorState{voters: voters, self: &voters[0], needsKeys: c.needsKeys})
		if errors.Is(err, ErrMajorityAlive) != (c.says != "") {
			t.Errorf("%s: got %v, want a refusal: %t", name, err, c.says != "")
		} else if err != nil {
			wantError(t, name, err, c.says)
		}
	}
}
