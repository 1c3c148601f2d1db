package client

import (
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestSummarizeChild_ReportsOnlyOwnDenialsSinceLastAnchor(t *testing.T) {
	child := wire.Child{Name: "shop", Federation: "shop", Anchors: []wire.Anchor{{OriginLine: "shop/eu", Index: 5}}}
	problemAfter := func(agentID string, index int64) string {
		denied := wire.Entry{AgentID: agentID, Index: index, Receipt: &outcome.Receipt{Message: "forked"}}
		return summarizeChild(child, []wire.Entry{denied}).Problem
	}

	check.Equal(t, problemAfter("child/shop/eu", 6), "Region eu was denied: forked")
	check.Equal(t, problemAfter("child/shop/eu", 4), "")
	check.Equal(t, problemAfter("child/other/eu", 6), "")
}
