package invariant

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
)

func TestRootTree_RelatesForks(t *testing.T) {
	trunk, branch, unseen := fsmtest.Fork(9, 9, ""), fsmtest.Fork(7, 4, "branch"), fsmtest.Fork(8, 2, "unseen")
	tree := RootTree{links: map[merkle.Hash]rootLink{}}
	tree.record(trunk, 0)
	tree.record(branch, 0)

	at := func(v ledger.View, size int64) Prefix {
		root, err := v.Root(size)
		check.NoError(t, err)
		return Prefix{size, root}
	}
	for name, c := range map[string]struct {
		a, b Prefix
		want Relation
	}{
		"one ledger":            {at(trunk, 3), at(trunk, 9), SameLedger},
		"before the fork":       {at(branch, 7), at(trunk, 4), SameLedger},
		"after the fork":        {at(branch, 5), at(trunk, 9), Forked},
		"of equal size":         {at(branch, 7), at(trunk, 7), Forked},
		"a ledger it never saw": {at(unseen, 8), at(trunk, 1), Unknown},
	} {
		if got := tree.Relate(c.a, c.b); got != c.want {
			t.Errorf("%s: the relation is %d, want %d", name, got, c.want)
		}
	}
}
