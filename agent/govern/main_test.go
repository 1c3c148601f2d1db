package govern_test

import (
	"context"
	"testing"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook"
)

// TestMain gives the tests within package govern the integration of agent CLIs. They cannot import it, because it imports
// them.
func TestMain(m *testing.M) {
	govern.RunTests(m, govern.Integration{
		CallOf:      hook.CallOf,
		FindRefusal: hook.FindRefusal,
		Run: func(ctx context.Context, g *govern.Governor, o govern.Options) int {
			var home *homedir.Home
			if g != nil {
				home = g.Home
			}
			return hook.Run(ctx, hook.Options{
				Home:     home,
				Dir:      o.Dir,
				Governor: g,
				Caller:   o.Caller,
				In:       o.In,
				Out:      o.Out,
				Err:      o.Err,
			})
		},
	})
}
