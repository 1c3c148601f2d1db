package sim

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRootTreeComparesForks(t *testing.T) {
	trunk, branch, unseen := fsmtest.Fork(9, 9, ""), fsmtest.Fork(7, 4, "branch"), fsmtest.Fork(8, 2, "unseen")
	tree := rootTree{links: map[ledger.Hash]rootLink{}}
	tree.record(trunk, 0)
	tree.record(branch, 0)

	at := func(v ledger.View, size int64) prefix {
		root, err := v.Root(size)
		check.NoError(t, err)
		return prefix{size, root}
	}
	for name, c := range map[string]struct {
		a, b prefix
		want relation
	}{
		"one ledger":            {at(trunk, 3), at(trunk, 9), relationOneLedger},
		"before the fork":       {at(branch, 7), at(trunk, 4), relationOneLedger},
		"after the fork":        {at(branch, 5), at(trunk, 9), relationForked},
		"of equal size":         {at(branch, 7), at(trunk, 7), relationForked},
		"a ledger it never saw": {at(unseen, 8), at(trunk, 1), relationUnknown},
	} {
		if got := tree.relate(c.a, c.b); got != c.want {
			t.Errorf("%s: the relation is %d, want %d", name, got, c.want)
		}
	}
}
