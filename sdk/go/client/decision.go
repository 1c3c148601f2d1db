package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// Judge asks whether a proof would pass, by the constitution in force and the agent's record. It does not submit the
// proof. The node does not pass the question on.
func (c *Client) Judge(ctx context.Context, q Question) (*Decision, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("ask for a judgment: data is not JSON: %w", err)
	}
	return read[Decision](ctx, c, "ask for a judgment", request{
		method:      http.MethodPost,
		path:        "/v1/judgments",
		contentType: MediaJSON,
		body:        body,
	})
}
