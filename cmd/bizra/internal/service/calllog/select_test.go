package calllog

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// scriptedPages is a source that gives its responses in order.
type scriptedPages []wire.CallPage

func (s *scriptedPages) List(context.Context, wire.CallQuery) (*wire.CallPage, error) {
	page := (*s)[0]
	*s = (*s)[1:]
	return &page, nil
}

func TestLastKept_WaitsForLaggingIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entry := int64(1)
		source := scriptedPages{
			{Calls: []wire.Call{{Number: 2, Entry: &entry}}, Behind: &wire.IndexLag{Entries: 5}},
			{Calls: []wire.Call{{Number: 7, Entry: &entry}}},
		}

		got, err := lastSurvivingCall(t.Context(), &source, 9, entry+1)
		if err != nil || got != 7 {
			t.Errorf("got call %d (%v), want 7, the newest of the complete index", got, err)
		}
	})
}

func TestAll_HoldsOnlySomePages(t *testing.T) {
	const pages = 35
	source := make(scriptedPages, pages)
	for i := range source {
		source[i] = wire.CallPage{Calls: make([]wire.Call, wire.PageItemsMax), Next: int64(pages - 1 - i)}
	}

	var parts []int
	check.NoError(t, All(t.Context(), &source, wire.CallQuery{}, func(part *Selection) error {
		parts = append(parts, len(part.Calls)/wire.PageItemsMax)
		return nil
	}))
	check.Equal(t, parts, []int{10, 10, 10, 5})
}
