package connect

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// User is the person who logs in.
type User struct {
	Version    string                         // of the program
	Passphrase func() ([]byte, error)         // of the operator key or the approver key
	OnPending  func(name, fingerprint string) // is called if operators must accept the login first
}

// Join uses the line that began the context, waits until the login counts, and finishes the context. After an error,
// the context stays only if the region may still admit its keys. Calling Redeem again then continues.
func (c *Context) Join(ctx context.Context, line *Invitation, user User) error {
	err := c.redeem(ctx, line, user)
	if err == nil {
		c.followSinceInvitation(ctx, user.Version)
	}
	if err == nil || !c.Pending {
		return err
	}

	unknownToRegion := c.isNew && !errors.Is(err, ErrUndecided)
	if unknownToRegion || errors.Is(err, ErrRefused) {
		return errors.Join(err, c.Remove())
	}
	return err
}

// followSinceInvitation pins the documents that came after the line's own. The login counts even if that fails: the
// next command tries again, and reports the error.
func (c *Context) followSinceInvitation(ctx context.Context, version string) {
	ctx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()

	if conn, err := c.Connect(version); err == nil { //nolint:contextcheck // closing it has its own timeout
		_ = c.followNewer(ctx, conn)
		_ = conn.Close()
	}
}

func (c *Context) redeem(ctx context.Context, line *Invitation, user User) error {
	key, err := c.LoginKey()
	if err != nil {
		return err
	}

	who := grant.Invitee{Key: key}
	public := [][32]byte{key.Public()}
	if purpose, path := c.SecondKey(); purpose != "" {
		second, err := c.openSigner(path, user.Passphrase)
		if err != nil {
			return err
		}
		who.Keys = map[grant.Purpose]pci.Signer{purpose: second}
		public = append(public, WithPurpose(purpose, second.Public()))
	}

	h, err := NewHost(key, user.Version)
	if err != nil {
		return err
	}
	defer h.Close()

	admitted, err := Redeem(ctx, h, line, who)
	if err != nil {
		return err
	}

	// An old line must not take a finished context back to what the line knew.
	if !c.Pending {
		return c.store.Use(c.Name)
	}

	c.isNew = false
	if !admitted.Accepted {
		user.OnPending(admitted.Name, Fingerprint(public...))
		if _, err := AwaitAccepted(ctx, h, admitted.Finder); errors.Is(err, ErrRefused) {
			return err
		} else if err != nil {
			return fmt.Errorf("the login still waits to be accepted, and the same command continues it: %w", err)
		}
		admitted.Finder.Refresh(ctx)
	}

	c.Leased = admitted.Leased
	if c.Leased {
		if err := c.write(fileInvitation, []byte(line.String())); err != nil {
			return err
		}
	}

	return c.Finish(Admission{
		Holder:    admitted.Name,
		Document:  admitted.Document,
		Addresses: line.Addresses,
		Voters:    admitted.Finder.State(),
	})
}

// Import makes a context for an operator's login key that the region has already, as after `bizra federation new`. It
// needs a name and the operator's key in req. It stores nothing unless a voter confirms the key.
func (s Store) Import(ctx context.Context, to Target, req Request) (*Context, error) {
	hasLogin := func(r federation.Region) bool {
		return slices.ContainsFunc(r.Logins, func(l federation.Login) bool { return l.Key == to.Key.Public() })
	}
	at := slices.IndexFunc(to.Document.Regions, hasLogin)
	if at < 0 {
		return nil, fmt.Errorf("no region of %s has this login key: ask an operator for a line from "+
			"`bizra invite operator`", to.Document.Name)
	}
	to.Region = to.Document.Regions[at].Name

	admitted, err := to.confirm(ctx)
	if err != nil {
		return nil, err
	}

	req.Federation = to.Document.Name
	req.Region = to.Region
	req.Role = string(grant.Operator)
	req.Invitation = federation.Key(to.Key.Public()).String()
	req.LoginKey = to.Key
	c, err := s.Begin(req)
	if err != nil {
		return nil, err
	}
	if !c.Pending {
		return c, s.Use(c.Name)
	}

	admitted.Document = to.Document
	err = c.Finish(admitted)
	return c, err
}

// Move gives a context new addresses, after all voters that it knew have gone. The first must lead to a voter that the
// region's operators have chosen. If the region has lost the pinned document, the context pins the one that they have
// signed last.
func (c *Context) Move(ctx context.Context, addresses []string, version string) error {
	to, err := c.target(version)
	if err != nil {
		return err
	}

	to.Addresses = addresses
	admitted, err := to.confirm(ctx)
	if err != nil {
		return err
	}

	// Only a restore begins another generation. Otherwise the pin keeps following the signatures of the regions.
	pinned, err := c.Document()
	if err != nil {
		return err
	}
	if admitted.Document.Origin(c.Region) == pinned.Origin(c.Region) {
		admitted.Document = nil
	}
	return c.Finish(admitted)
}

// confirm asks a voter whether the target's key has access. The user vouches for the first address.
func (t Target) confirm(ctx context.Context) (Admission, error) {
	conn, err := Connect(t)
	if err != nil {
		return Admission{}, err
	}
	defer conn.Close()

	if len(t.Addresses) > 0 {
		named, _ := p2p.ParseAddress(t.Addresses[0]) // Connect has checked it
		err = conn.voters.Meet(ctx, named)
	} else {
		_, err = conn.voters.Voter(ctx)
	}
	if err != nil {
		return Admission{}, fmt.Errorf("nothing changed, because no voter of region %s answers: "+
			"start one, and give its multiaddr with --node (%w)", t.Region, err)
	}

	standing, err := Ask(ctx, conn.host, conn.voters)
	if err != nil {
		return Admission{}, err
	}
	if standing.State != grant.Active && standing.State != grant.Lapsed {
		return Admission{}, &RefusedError{Reason: standing.Reason, Message: grant.Explain(standing.Reason)}
	}

	return Admission{
		Holder:    standing.Name,
		Document:  conn.voters.Approved(),
		Addresses: t.Addresses,
		Voters:    conn.voters.State(),
	}, nil
}
