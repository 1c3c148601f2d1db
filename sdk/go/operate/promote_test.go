package operate

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

func TestPromote_RejectsInvalidReplacement(t *testing.T) {
	operator := Operator{Client: dialScriptedNode(map[string]any{"/v1/status": wire.Status{Region: "a"}})}
	invitee := wire.Grant{Name: "new", Key: federation.Key(fsmtest.Key("new").Public()).String()}

	_, err := operator.Promote(t.Context(), []wire.Grant{invitee, invitee}, "old")
	wantError(t, err, "exactly one node, got 2")
	_, err = operator.Promote(t.Context(), []wire.Grant{invitee}, federation.Key(fsmtest.Key("old").Public()).String())
	wantError(t, err, "region a has no voter with key")
}
