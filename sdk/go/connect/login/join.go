package login

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// User describes the user who is logging in.
type User struct {
	Version    string                         // program version
	Passphrase func() ([]byte, error)         // returns the operator or approver key passphrase
	OnPending  func(name, fingerprint string) // called if operators must accept the login first
}

// Join redeems the invitation that the context was created with, waits for operators to accept the login, and finishes
// the context. On error, the context is kept only if the region has admitted its keys or may still do so; call Join
// again to resume. It returns the same errors as [connect.Join].
func (c *Context) Join(ctx context.Context, inv *connect.Invitation, user User) error {
	err := c.redeemInvitation(ctx, inv, user)
	if err == nil {
		c.followSinceInvitation(ctx, user.Version)
	}
	if err == nil || !c.Pending() {
		return err
	}

	// Delete the pending context if the region has refused its keys, or cannot have recorded them.
	unknownToRegion := c.isNew && !errors.Is(err, connect.ErrUndecided)
	if unknownToRegion || errors.Is(err, connect.ErrRefused) {
		return errors.Join(err, c.Abandon())
	}
	return err
}

// followSinceInvitation pins the documents that came after the invitation's own. The login counts even if that fails:
// the next command tries again, and reports the error.
func (c *Context) followSinceInvitation(ctx context.Context, version string) {
	ctx, cancel := context.WithTimeout(ctx, upkeepTimeout)
	defer cancel()

	if conn, err := c.Connect(version); err == nil { //nolint:contextcheck // closing it has its own timeout
		_ = c.followIfOutdated(ctx, conn.Conn)
		_ = conn.Close()
	}
}

// redeemInvitation joins the region with the context's keys, finishes the context if it is pending, and makes it
// current.
func (c *Context) redeemInvitation(ctx context.Context, inv *connect.Invitation, user User) (err error) {
	opts := connect.JoinOptions{Version: user.Version}
	if opts.Key, err = c.LoginKey(); err != nil {
		return err
	}
	if purpose, path := c.SecondKey(); purpose != "" {
		second, err := c.openSigner(path, user.Passphrase)
		if err != nil {
			return err
		}
		opts.Keys = map[grant.Purpose]pci.Signer{purpose: second}
	}

	// A finished context keeps its profile and pin. The invitation may be old, and would roll them back.
	if !c.Pending() {
		if _, err := connect.Join(ctx, inv, opts); err != nil {
			return err
		}
		return c.store.Use(c.Name)
	}

	waited := false
	opts.OnPending = func(name, fingerprint string) {
		waited = true
		user.OnPending(name, fingerprint)
	}
	profile, err := connect.Join(ctx, inv, opts)
	if waited || err == nil { // the ledger names the keys now
		c.isNew = false
	}
	if waited && err != nil && !errors.Is(err, connect.ErrRefused) {
		return fmt.Errorf("the login is still pending; rerun the same command to resume: %w", err)
	}
	if err != nil {
		return err
	}

	if profile.Leased {
		if err := c.writeFile(fileInvitation, []byte(inv.String())); err != nil {
			return err
		}
	}
	return c.Finish(profile)
}

// Import creates a context for an operator login key that is already registered, as in `bizra dev`. It
// requires a name and the operator key in req, and Key and Document in the profile. Nothing is stored unless a voter
// confirms the key. version is the program version.
func (s Store) Import(ctx context.Context, profile *connect.Profile, req Request, version string) (*Context, error) {
	document := profile.Document
	hasLogin := func(r federation.Region) bool {
		return slices.ContainsFunc(r.Logins, func(l federation.Login) bool { return l.Key == profile.Key.Public() })
	}
	at := slices.IndexFunc(document.Regions, hasLogin)
	if at < 0 {
		return nil, fmt.Errorf("no region of %s recognizes this login key: ask an operator for a code from "+
			"`bizra invite operator`", document.Name)
	}

	profile.Region = document.Regions[at].Name
	profile.Role = grant.Operator
	if _, err := rediscover(ctx, profile, version); err != nil {
		return nil, err
	}

	req.Federation = document.Name
	req.Region = profile.Region
	req.Role = string(profile.Role)
	req.Invitation = federation.Key(profile.Key.Public()).String()
	req.LoginKey = profile.Key
	c, err := s.Begin(req)
	if err != nil {
		return nil, err
	}
	if !c.Pending() {
		return c, s.Use(c.Name)
	}

	err = c.Finish(profile)
	return c, err
}

// Move updates a context's addresses after all of its known voters are gone. The first address must lead to a voter
// authorized by the region's operators. If the region has lost the pinned federation document, the context pins the
// latest one that the operators signed.
func (c *Context) Move(ctx context.Context, addresses []string, version string) error {
	profile, err := c.Profile()
	if err != nil {
		return err
	}

	profile.Addresses = addresses
	approved, err := rediscover(ctx, profile, version)
	if err != nil {
		return err
	}

	// Reset the pin only if the region was restored. Otherwise it must keep advancing through the light client, which
	// checks the regions' signatures.
	pinned, err := c.Document()
	if err != nil {
		return err
	}
	if !isOtherGeneration(pinned, approved, c.Region) {
		return c.saveProfile(profile)
	}

	profile.Document = approved
	return c.Finish(profile)
}

// isOtherGeneration reports whether a restore of the region separates two documents.
func isOtherGeneration(pinned, shown *federation.Document, region string) bool {
	if shown.OriginLine(region) != pinned.OriginLine(region) {
		return true
	}

	// The only region of a federation numbers its own generations. Two restores of one backup get the same number, but
	// different keys.
	isRestoredSingleRegion := len(pinned.Regions) == 1 && len(shown.Regions) == 1 && pinned.Regions[0].Generation > 0
	return isRestoredSingleRegion && pinned.CheckRelated(shown, region) != nil
}

// rediscover is [connect.Profile.Rediscover] with advice for the user.
func rediscover(ctx context.Context, profile *connect.Profile, version string) (*federation.Document, error) {
	approved, err := profile.Rediscover(ctx, connect.Options{Version: version})
	if down, ok := errors.AsType[*connect.NoVoterError](err); ok {
		// Only the causes are wrapped, because a command adds other advice to a NoVoterError.
		return nil, fmt.Errorf("nothing was changed because no voter in region %s is responding: "+
			"start one and pass its multiaddr with --node (%w)", profile.Region, down.Unwrap())
	}
	return approved, err
}
