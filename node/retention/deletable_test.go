package retention

import (
	"testing"
)

func TestDeletable(t *testing.T) {
	const today = 100
	old := arrival{Day: today - 3, Size: 300}
	young := arrival{Day: today - 2, Size: 600}

	for name, c := range map[string]struct {
		periodDays int
		store      storedRange
		want       int64
	}{
		"no arrival is known":          {2, storedRange{0, 900, nil, unknownSize}, 0},
		"the period ends today":        {2, storedRange{0, 900, []arrival{young}, unknownSize}, 0},
		"the period ended yesterday":   {2, storedRange{0, 900, []arrival{old, young}, unknownSize}, 300},
		"the node keeps all":           {0, storedRange{0, 900, []arrival{old, young}, unknownSize}, 0},
		"a copy has all entries":       {0, storedRange{256, 900, nil, 256}, 900},
		"a copy has all that is young": {2, storedRange{0, 900, []arrival{old}, 300}, 900},
		"a copy lacks one young entry": {2, storedRange{0, 900, []arrival{old}, 301}, 300},
	} {
		j := &journal{Today: today, PeriodDays: c.periodDays}
		if got := j.deletable(c.store); got != c.want {
			t.Errorf("%s: the entries before %d are deletable, want %d", name, got, c.want)
		}
	}
}
