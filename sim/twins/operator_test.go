package twins

import (
	"slices"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/test/kit/check"
)

func TestOperations_CoverEveryOperatorAction(t *testing.T) {
	document := fsmtest.New(2, 1).Document
	other := &document.Regions[1]
	list, err := listOperations(document, "a", foreignKey{document, other, other.LogKey})
	check.NoError(t, err)

	for _, info := range action.All() {
		used := slices.ContainsFunc(list, func(op operation) bool { return op.action == info.Name })
		if action.NeedsOperator(info.Name) && !used {
			t.Errorf("no liar uses %s: add it to operations", info.Name)
		}
	}
}
