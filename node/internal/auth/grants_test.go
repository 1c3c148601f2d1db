package auth

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestGrants_IdentifyOnlyActiveLoginsAndTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := testregion.NewAt(t, fsmtest.New(1, 1), "a", time.Now().UnixMilli()-time.Hour.Milliseconds())
		batch := grant.Batch{Add: []grant.Item{
			{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("reader")},
			{Kind: grant.KindToken, Role: grant.Operator, Key: grant.HashToken("operator")},
			{Kind: grant.KindToken, Role: grant.Reader, Key: grant.HashToken("expired"), ValidMillis: 60_000},
			{Role: grant.Reader, Key: fsmtest.Key("reader").Public()},
			{Role: grant.ReadReplica, Key: fsmtest.Key("replica").Public()},
		}}
		r.Accept(r.Fed.Operator("a", r.Now).Sign(action.AccessGrant, batch.Data(r.Document(), "a"), ""))

		empty, err := fsm.Open(store.NewMemory(fsm.Series()...), fsm.Config{Region: "a"})
		if err != nil {
			t.Fatal(err)
		}
		grants := Grants{r.Machine}
		login := func(label string) (Identity, error) { return grants.Login(fsmtest.Key(label).Public()) }

		for _, c := range []struct {
			kind     string
			identify func(string) (Identity, error)
			secret   string
			role     Role
			err      error
		}{
			{"token", grants.Token, "reader", Reader, nil},
			{"token", grants.Token, "operator", Operator, nil},
			{"token", grants.Token, "expired", 0, ErrEnded},
			{"token", grants.Token, "stranger", 0, ErrUnknown},
			{"on an empty node, token", Grants{empty}.Token, "reader", 0, fsm.ErrNoState},
			{"login", login, "reader", Reader, nil},
			{"login", login, "replica", 0, ErrUnknown},
			{"login", login, "stranger", 0, ErrUnknown},
		} {
			if id, err := c.identify(c.secret); id.Role != c.role || !errors.Is(err, c.err) {
				t.Errorf("%s %q: got %v and %v, want %v and %v", c.kind, c.secret, id.Role, err, c.role, c.err)
			}
		}
	})
}

func TestHolderOf_BindsApproverToKeyOrOwner(t *testing.T) {
	key := fsmtest.Key("fay").Public()
	token := grant.Grant{Name: "fay", Role: grant.Approver, State: grant.Active, Owner: "shop"}
	login := token
	login.Keys = map[grant.Purpose]federation.Key{grant.ApproverKey: key}

	for held, want := range map[*grant.Grant]Identity{
		&login: {Name: "fay", Role: Approver, Key: key},
		&token: {Name: "fay", Role: Approver, Owner: "shop"},
	} {
		if got, err := holderOf(held); err != nil || got != want || got.Has(Reader) {
			t.Errorf("the holder is %+v (%v), want %+v, who is no reader", got, err, want)
		}
	}
}
