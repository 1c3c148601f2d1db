package operate

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAwaitInvitees_ReportsWhyItEnds(t *testing.T) {
	invitation := wire.Grant{Name: "team", Key: "key", State: string(grant.Active), Uses: 1, Max: 1}
	responses := map[string]any{
		"/v1/access/team": &invitation,
		"/v1/access":      wire.Grants{Grants: []wire.Grant{{Name: "ada", Via: "key"}}},
	}
	await := func(ctx context.Context, c *client.Client, result error) error {
		return AwaitInvitees(ctx, c, &wire.Grant{Name: "team", Key: "key"}, func(*wire.Grant) error { return result })
	}
	failEachRequest(t, responses, func(c *client.Client) error { return await(t.Context(), c, nil) })
	check.ErrorIs(t, await(t.Context(), dialScriptedNode(responses), errInjected), errInjected)

	invitation.Key = "another key"
	wantError(t, await(t.Context(), dialScriptedNode(responses), nil), "its name has been reused")
}

func TestWithOperator_AddsOnlyNewValidKey(t *testing.T) {
	fed := fsmtest.New(1, 1)
	withKey := func(key string) *wire.Grant {
		return &wire.Grant{Name: "ada", Keys: map[string]string{string(grant.OperatorKey): key}}
	}
	listed := withKey(federation.Key(fed.Operators["a"].Public()).String())

	if next := check.Must(WithOperator(fed.Document, "a", listed)); next != nil {
		t.Errorf("got version %d for a listed key, want no change", next.Version)
	}
	_, err := WithOperator(fed.Document, "gone", listed)
	wantError(t, err, "no longer part of the federation")
	_, err = WithOperator(fed.Document, "a", withKey("no key"))
	wantError(t, err, `the operator key of "ada"`)
}

func TestOperator_RejectsGrantWithMalformedKey(t *testing.T) {
	key := fsmtest.Key("operator")
	operator := Operator{Client: dialScriptedNode(map[string]any{"/v1/status": wire.Status{}}), Key: key}
	malformed := wire.Grant{Name: "ada", Key: "no key"}

	_, acceptErr := operator.Accept(t.Context(), malformed)
	_, revokeErr := operator.Revoke(t.Context(), "", malformed)
	_, promoteErr := operator.Promote(t.Context(), []wire.Grant{malformed}, "")
	_, keyErr := KeysOf(&malformed)
	_, keysErr := KeysOf(&wire.Grant{Name: "ada", Key: federation.Key(key.Public()).String(), Keys: map[string]string{"operator": ""}})
	for _, err := range []error{acceptErr, revokeErr, promoteErr, keyErr, keysErr} {
		wantError(t, err, `invalid record for "ada"`)
	}
}

func TestAwaitInvitees_ReportsOwnInviteesUntilRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		invitation := wire.Grant{Name: "team", Key: "key", State: string(grant.Revoked), Uses: 1, Max: 2}
		region := dialScriptedNode(map[string]any{
			"/v1/access/team": invitation,
			"/v1/access": wire.Grants{Grants: []wire.Grant{
				{Name: "ada", Key: "a", Via: "key"},
				{Name: "bob", Key: "b", Via: "another key"},
			}},
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		var joined []string
		err := AwaitInvitees(ctx, region, &invitation, func(invitee *wire.Grant) error {
			joined = append(joined, invitee.Name)
			return nil
		})

		check.Equal(t, joined, []string{"ada"})
		wantError(t, err, "invitation team is revoked")
	})
}
