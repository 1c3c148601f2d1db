package anchor

import (
	"slices"
	"testing"
	"time"
)

// The tests with running nodes are in sim/anchor_test.go.

func TestLimitsOfAParent(t *testing.T) {
	urls := slices.Repeat([]string{"https://parent.example"}, URLsMax+1)
	for _, c := range []struct {
		parent Parent
		valid  bool
	}{
		{Parent{}, true},
		{Parent{URLs: urls[:URLsMax], Name: "shop-2", Interval: IntervalMin}, true},
		{Parent{Interval: IntervalMax}, true},
		{Parent{URLs: urls}, false},
		{Parent{URLs: []string{"parent.example", urls[0]}}, false},
		{Parent{URLs: urls[:1], Name: "a/b"}, false},
		{Parent{Name: "shop"}, false},
		{Parent{Interval: IntervalMin - time.Millisecond}, false},
		{Parent{Interval: IntervalMax + time.Millisecond}, false},
	} {
		if err := c.parent.Validate(); (err == nil) != c.valid {
			t.Errorf("%+v: %v, want valid: %v", c.parent, err, c.valid)
		}
	}
}
