package world

import (
	"os"
	"testing"

	"github.com/bizra/bizra/protocol/federation"
)

func TestNew_RejectsInvalidConfig(t *testing.T) {
	for _, c := range []Config{
		{},
		{Dir: "x", Regions: federation.RegionsMax + 1},
		{Dir: "x", Regions: -1},
		{Dir: "x", Voters: federation.VotersMax + 1},
		{Dir: "x", Workstations: workstationsMax + 1},
		{Dir: os.DevNull}, // no directory
		{Dir: "x", ReadReplicas: ReadReplicasMax + 1},
	} {
		if _, err := New(c); err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}
