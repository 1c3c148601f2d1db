package dev

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"maps"

	"github.com/bizra/bizra/fsm/detached"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/sdk/go/client"
)

// prepareAsking makes a step a request, or gives it its approval. waits is true if its request has no answer yet. The
// agent then goes on with other work, and looks again in its next session.
func (w *worker) prepareAsking(ctx context.Context, planned *step) (waits bool, err error) {
	shown, err := json.Marshal(map[string]any{"tool": planned.Operation, "args": planned.Input})
	if err != nil {
		return false, err
	}

	claims := map[string]any{"tool": planned.Operation}
	maps.Copy(claims, planned.claims)
	planned.claims = claims

	// A rejection is final, so the example takes the next salt, and a visitor always has something to decide. Its
	// arguments are no secret. The loop ends because a region keeps only a limited number of an agent's requests.
	for round := uint64(0); ; round++ {
		text := detached.Text{Text: string(shown)}
		binary.BigEndian.PutUint64(text.Salt[:], round)
		digest, err := text.Digest()
		if err != nil {
			return false, err
		}

		request, err := w.client.Request(ctx, w.agent.AgentID, hex.EncodeToString(digest.SHA256[:]), w.agent.Key)
		switch {
		case errors.Is(err, client.ErrNotFound):
			claims["request"] = digest.Fields()
			planned.texts = []detached.Text{text}
			return false, nil
		case err != nil:
			return false, err
		case request.State == outcome.RequestWaiting:
			return true, nil
		case request.State == outcome.RequestApproved:
			planned.Approval = request.Call
			return false, nil
		}
	}
}
