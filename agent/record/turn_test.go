package record

import (
	"context"
	"sync"
	"testing"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/test/kit/check"
)

func TestEndAbandoned_SparesNewOwner(t *testing.T) {
	home := newHome(t)
	own, other := New(home), New(home)

	ctx, stop := context.WithCancel(t.Context())
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()

	for range 4 {
		others.Go(func() {
			for ctx.Err() == nil {
				other.EndAbandoned(ctx)
			}
		})
	}

	for i := range check.ByTier(100, 2000) {
		l, err := own.OwnCalls(ctx)
		if err != nil {
			t.Fatal(err)
		}
		lost := homefile.Missing(home.Path(own.owner))
		if err := l.Close(); err != nil || lost {
			t.Fatalf("owner %d holds a deleted file: %v (%v)", i, lost, err)
		}
	}
}
