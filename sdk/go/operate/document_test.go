package operate

import (
	"context"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestProposedDocument_RequiresUniqueMatchingDigest(t *testing.T) {
	proposed := fsmtest.New(1, 1).Document
	digest := digestOf(proposed)
	responses := map[string]any{
		"/v1/federation/status":   wire.FederationStatus{Proposals: []wire.Proposal{{Digest: digest}, {Digest: "other"}}},
		"/v1/documents/" + digest: proposed.Canonical(),
		"/v1/documents/other":     proposed.Canonical(),
	}
	failEachRequest(t, responses, func(c *client.Client) error {
		_, err := ProposedDocument(t.Context(), c, digest[:8])
		return err
	})

	for prefix, want := range map[string]string{"": "use more digits", "other": "digest mismatch"} {
		_, err := ProposedDocument(t.Context(), dialScriptedNode(responses), prefix)
		wantError(t, err, want)
	}
}

func TestActiveDocument_RejectsMalformedDocument(t *testing.T) {
	node := dialScriptedNode(map[string]any{"/v1/federation": wire.Federation{Document: []byte("{}")}})
	_, _, err := ActiveDocument(t.Context(), node)
	wantError(t, err, "the node's federation document")
}

func TestPropose_SendsNothingUnlessConfirmed(t *testing.T) {
	fed, node := fsmtest.New(1, 1), &scriptedNode{}
	operator := Operator{Client: node.dial(), Key: fed.Operators["a"]}
	operator.Confirm = func(context.Context, [32]byte) error { return errInjected }

	_, err := operator.Propose(t.Context(), fed.Document, fed.Document.Next())
	check.ErrorIs(t, err, errInjected)
	check.Equal(t, node.requests, 0)
}
