package sim

import "testing"

func TestConfigIsChecked(t *testing.T) {
	for _, c := range []Config{
		{},
		{Dir: "x", Regions: RegionsMax + 1},
		{Dir: "x", Regions: -1},
		{Dir: "x", Voters: VotersMax + 1},
		{Dir: "x", Members: MembersMax + 1},
	} {
		if _, err := New(c); err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}
