package anchor

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/bizra/bizra/gossip/patterns"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/go/client"
)

// ExchangePatterns returns a [Config.Exchange] that reads the parent's patterns, and reports the region's if the parent
// has others.
func ExchangePatterns(store *patterns.Store) func(context.Context, *Conn) error {
	var next time.Time // the parent accepts no report before this
	return func(ctx context.Context, c *Conn) error {
		link, err := c.Client.Link(ctx, client.LinkQuery{
			Child:    c.Name,
			Region:   c.Region,
			Have:     c.last.Size,
			Patterns: true,
			Stale:    true,
		})
		if err != nil {
			return err
		}

		store.FromParent(link.Patterns)
		own, err := store.ForParent()
		same := slices.EqualFunc(own, link.Reported, func(x outcome.ListedPattern, id string) bool {
			return pattern.ID(x.Name, x.Statement) == id
		})
		if err != nil || same || time.Now().Before(next) {
			return err
		}

		_, err = c.Submit(ctx, action.ChildReport, map[string]any{"patterns": pattern.ListData(own)})
		if err == nil || errors.Is(err, errRefused) {
			next = time.Now().Add(pattern.ReportInterval)
		}
		return err
	}
}
