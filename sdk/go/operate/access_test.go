package operate

import (
	"errors"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func TestAccessChange_NeedsCosignersOnlyForOtherOperators(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.TwoOperators)
	operator := &Operator{Client: dialScriptedNode(federationResponses(fed)), Key: fed.Operators["a"]}
	own := hexKey(operator.Key)
	other := hexKey(fsmtest.Key("a-bob"))

	grantToken := func(role grant.Role) error {
		_, item := operator.NewToken("ada", role, 0)
		_, err := operator.Grant(t.Context(), item)
		return err
	}
	accept := func(role grant.Role) error {
		_, err := operator.Accept(t.Context(), wire.Grant{Name: "ada", Key: other, Role: string(role)})
		return err
	}
	revokeTokenOf := func(holder string) error {
		_, err := operator.Revoke(t.Context(), "", wire.Grant{
			Name: "ada", Key: other, Operator: holder,
			Kind: string(grant.KindToken), Role: string(grant.Operator), State: string(grant.Active),
		})
		return err
	}

	for name, c := range map[string]struct {
		err            error
		needsCosigners bool
	}{
		"grant to a reader":               {grantToken(grant.Reader), false},
		"grant to an operator":            {grantToken(grant.Operator), true},
		"accept a reader":                 {accept(grant.Reader), false},
		"accept an operator":              {accept(grant.Operator), true},
		"revoke an own token":             {revokeTokenOf(own), false},
		"revoke another operator's token": {revokeTokenOf(other), true},
	} {
		t.Run(name, func(t *testing.T) {
			if !c.needsCosigners {
				// The action got as far as its submission, which the node does not serve.
				check.ErrorIs(t, c.err, wire.ErrNotFound)
			} else if _, ok := errors.AsType[*MissingSignaturesError](c.err); !ok {
				t.Errorf("got %v, want a MissingSignaturesError", c.err)
			}
		})
	}
}

func TestNewToken_BindsOnlyOperatorTokenToItsOperator(t *testing.T) {
	operator := &Operator{Key: fsmtest.Key("operator")}

	_, item := operator.NewToken("ci", grant.Operator, 0)
	check.Equal(t, item.Operator, operator.Key.Public())

	_, item = operator.NewToken("ci", grant.Reader, 0)
	check.Equal(t, item.Operator, federation.Key{})
}

// Signatures cover an action's data, so a cosignature for the expected data shows what Accept would submit.
func TestAccept_AssignsTeamsOnlyToApprover(t *testing.T) {
	fed := fsmtest.New(1, 1, fsmtest.TwoOperators)
	key := fsmtest.Key("ada")
	teams := []string{"finance"}
	expected := grant.Batch{Accept: []grant.Ref{
		{Name: "approver", Key: key.Public(), Teams: teams},
		{Name: "operator", Key: key.Public()},
	}}.Data(fed.Document, "a")
	signed := &federation.Cosigners{AtMillis: time.Now().UnixMilli()}
	check.NoError(t, fed.Document.Cosign("a", action.AccessGrant, expected, signed, fsmtest.Key("a-bob")))

	operator := &Operator{Client: dialScriptedNode(federationResponses(fed)), Key: fed.Operators["a"], Signed: signed}
	_, err := operator.Accept(t.Context(),
		wire.Grant{Name: "approver", Key: hexKey(key), Role: string(grant.Approver), Teams: teams},
		wire.Grant{Name: "operator", Key: hexKey(key), Role: string(grant.Operator), Teams: teams})

	// The action got as far as its submission, which the node does not serve.
	check.ErrorIs(t, err, wire.ErrNotFound)
}
