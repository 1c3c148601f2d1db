package auth

import (
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/protocol/grant"
)

// ErrEnded indicates a login or a token that the ledger records, but that does not count now.
var ErrEnded = errors.New("access is not active")

// Grants finds logins and tokens in a node's own state. So they work without a quorum, and a node that is cut off does
// not learn of a revocation. Errors match [ErrUnknown] or [ErrEnded], or come from the state.
type Grants struct{ State fsm.ViewOpener }

// Login returns the reader, approver or operator who connects with a key. See [grant.Grant.IsLogin].
func (g Grants) Login(key [32]byte) (Identity, error) {
	found, err := fsm.Query(g.State, func(v *fsm.View) (*grant.Grant, error) { return v.Registry().GrantByKey(key) })
	switch {
	case errors.Is(err, fsm.ErrNotFound):
		return Identity{}, ErrUnknown
	case err != nil:
		return Identity{}, err
	case !found.IsLogin():
		return Identity{}, ErrUnknown
	}
	return holderOf(found)
}

// Token returns the holder of a token. It looks up a hash, so its timing tells nothing about valid tokens.
func (g Grants) Token(secret string) (Identity, error) {
	found, err := fsm.Query(g.State, func(v *fsm.View) (*grant.Grant, error) {
		// Clients take a refusal as final, and a node without entries cannot know any token yet.
		if size, err := v.Ledger().Size(); err == nil && size == 0 {
			return nil, fsm.ErrNoState
		}
		return v.Registry().GrantByToken(secret)
	})
	if errors.Is(err, fsm.ErrNotFound) {
		return Identity{}, ErrUnknown
	}
	if err != nil {
		return Identity{}, err
	}
	return holderOf(found)
}

func holderOf(g *grant.Grant) (Identity, error) {
	now := time.Now().UnixMilli()
	switch g.RoleAt(now) {
	case "":
		return Identity{}, fmt.Errorf("%w (%s is %s)", ErrEnded, g.Name, g.StateAt(now))
	case grant.Agent:
		return Identity{Name: g.Name, Role: Agent}, nil
	case grant.Reader:
		return Identity{Name: g.Name, Role: Reader}, nil
	case grant.Approver:
		if g.IsLogin() {
			return Identity{Name: g.Name, Role: Approver, Key: g.Keys[grant.ApproverKey]}, nil
		}
		return Identity{Name: g.Name, Role: Approver, Owner: g.Owner}, nil
	case grant.Operator:
		return Identity{Name: g.Name, Role: Operator}, nil
	default:
		return Identity{Name: g.Name, Role: Anonymous}, nil // its role is for another server, such as a gateway
	}
}
