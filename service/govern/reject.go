package govern

import (
	"context"
	"time"

	"github.com/bizra/bizra/fsm/effect"
)

// reject denies a call that the application has rejected, and ends its approval. Otherwise the model could repeat the
// call, which would then run with the person's signature and without a question to the application.
func (g *Governor) reject(ctx context.Context, c *Call, at time.Time) Decision {
	denied := Decision{Verdict: effect.Deny, Reason: "The application rejected this call, so it did not run."}

	line, judged := g.judge(c, at)
	rejected := g.newRequest(c, judged, line)
	for _, waiting := range g.WaitingCalls() {
		if !g.isFor(waiting, rejected, c.Session) {
			continue
		}
		if err := g.Refuse(ctx, waiting); err != nil {
			denied.Warning = Explain(err)
		}
	}
	return denied
}
