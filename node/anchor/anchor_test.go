package anchor

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/testregion"
)

// The tests with running nodes are in sim/anchor_test.go.

func TestParent_Validate(t *testing.T) {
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

func TestCheckLast_PrunedAnchorIsNotFork(t *testing.T) {
	r := testregion.NewShortHistory(t, "a")
	unsigned := r.CertifyNextDay(2)
	last := &wire.Anchor{OriginLine: unsigned.OriginLine, Size: unsigned.Size, Root: fmt.Sprintf("%x", unsigned.Root)}
	r.PruneAllHashes()

	if err := checkExtendsLastAnchor(r.View(), unsigned.OriginLine, last); !errors.Is(err, merkle.ErrPruned) || errors.Is(err, errRefused) {
		t.Errorf("comparing with a pruned anchor: %v, want ErrPruned, and that another node is asked", err)
	}
}
