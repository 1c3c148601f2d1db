package govern

import (
	"context"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestANewOwnerIsNotTakenForAnAbandonedOne(t *testing.T) {
	h := newHome(t)
	other, err := open(h.Dir)
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()

	for range 4 {
		others.Go(func() {
			for ctx.Err() == nil {
				other.endAbandoned(ctx)
			}
		})
	}

	for i := range check.ByTier(100, 2000) {
		l, err := h.OwnCalls(ctx)
		if err != nil {
			t.Fatal(err)
		}
		lost := homefile.Missing(h.Path(h.owner))
		if err := l.Close(); err != nil || lost {
			t.Fatalf("owner %d holds a deleted file: %v (%v)", i, lost, err)
		}
	}
}
