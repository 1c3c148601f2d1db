// Package enroll makes a new node a member of a region over the network.
//
// [Run] is the new node's side: it creates a home, fetches the federation document and asks for an invitation.
// [Inviter] is the region's side. It invites the one node that the ledger names for a join token, or any node of its
// own machine if membership is open. A token's secret never leaves the new node, and an interrupted attempt can be
// repeated. The package never makes a voter.
package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

const (
	patience   = time.Minute // for a region that has answered but cannot decide yet, for example during an election
	retryPause = time.Second
	homesMax   = 64 // for one address
	idTail     = 8  // characters of a peer ID in a name
)

// Config configures [Run].
type Config struct {
	Addresses []string        // with /p2p/ID; the node joins the region of the peer that answers
	Pin       *[32]byte       // digest that the document must have; may be nil without a token
	Token     *pci.PrivateKey // nil asks for open membership
	NewHost   func(p2p.Config) (host.Host, error)
	Log       *slog.Logger
}

// InDefaultHome calls use with a home below root that the same options find again. A token has one home. Without a
// token, the first address has several, and InDefaultHome takes the next one as long as use returns [home.ErrInUse].
func InDefaultHome(root string, cfg Config, use func(dir string) error) error {
	if cfg.Token != nil {
		return use(filepath.Join(root, fmt.Sprintf("token-%.4x", cfg.Token.Public())))
	}

	target, err := p2p.ParseAddress(cfg.Addresses[0])
	if err != nil {
		return err
	}

	for i := 1; i <= homesMax; i++ {
		dir := filepath.Join(root, fmt.Sprintf("%s-%d", tail(target.ID.String()), i))
		if err := use(dir); !errors.Is(err, home.ErrInUse) {
			return err
		}
	}

	return fmt.Errorf("%d nodes that joined this address run in %s: stop one, or name a new home with --data-dir",
		homesMax, root)
}

// Running returns a home of [InDefaultHome] with which a node runs, or "".
func Running(root string) string {
	homes, _ := os.ReadDir(root) // there is none until a node has joined
	for _, h := range homes {
		dir := filepath.Join(root, h.Name())
		if used, _ := home.InUse(dir); used { // no node runs in a folder that cannot be opened
			return dir
		}
	}
	return ""
}

func tail(id string) string { return id[len(id)-idTail:] }

// Run makes dir the home of a member. If it is a home already, Run only checks its federation, or uses the token to
// renew its invitation.
func Run(ctx context.Context, dir string, cfg Config) (err error) {
	if cfg.Token != nil && cfg.Pin == nil {
		return errors.New("a token needs the digest of the federation document in --pin: " +
			"copy the whole line that `bizra federation invite` printed")
	}

	locked, fresh, err := home.LockNew(dir)
	if err != nil {
		return home.WithAdvice(dir, err)
	}
	defer func() { err = errors.Join(err, locked.Unlock()) }()

	hasNothingToAsk := locked.Identity.Role != "" && (cfg.Token == nil || locked.Invitation == nil)
	if hasNothingToAsk && (!locked.Identity.Enrolled || locked.Document == nil || locked.Votes()) {
		return nil
	}

	// A member asks again with the token that it has used, because the first answer may have come from a Byzantine
	// peer. It can start without an answer.
	held, _ := p2p.ParseInvitation(locked.Invitation) // zero if there is none
	again := cfg.Token != nil && held.Token == cfg.Token.Public()

	a := &applicant{Config: cfg, home: locked}
	if a.host, err = cfg.NewHost(p2p.Config{Key: locked.NodeKey}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.host.Close()) }()

	if hasNothingToAsk {
		return a.checkFederation(ctx)
	}

	for deadline := time.Now().Add(patience); ; {
		err := a.try(ctx)
		switch {
		case err == nil || again:
			return nil
		case fresh && !a.spent && !errors.Is(err, errUndecided):
			// The home is new and no proof was sent, so the ledger cannot name its key.
			return errors.Join(err, locked.Discard())
		case !errors.Is(err, errUndecided) || time.Now().After(deadline):
			return err
		}

		cfg.Log.Warn("not joined yet; trying again", "error", err)
		if periodic.Sleep(ctx, retryPause) != nil {
			return err
		}
	}
}

var errUndecided = errors.New(
	"the region has not decided; `bizra status` on one of its nodes says why, and the same command tries again")

type applicant struct {
	Config
	home  *home.Home
	host  host.Host
	asked bool // a peer has sent the document before
	spent bool // a proof was sent, so the ledger may name this node's key, which must then be kept
}

// try asks once for an invitation, and saves it in the home. The error matches errUndecided if another attempt may
// succeed.
func (a *applicant) try(ctx context.Context) error {
	joined, err := p2p.Join(ctx, a.host, p2p.JoinConfig{
		Addresses: a.Addresses,
		Region:    a.home.Identity.Region,
		Pin:       a.Pin,
		Once:      true,
		Logger:    a.Log,
	})
	switch {
	case errors.Is(err, p2p.ErrPin):
		return fmt.Errorf("%w: this is another federation, or its document has changed; "+
			"ask an operator for a new line (`bizra federation invite`)",
			err)
	case err != nil && (a.asked || errors.Is(err, p2p.ErrBusy)):
		return fmt.Errorf("%w: %w", errUndecided, err)
	case err != nil:
		return fmt.Errorf("%w: check that the node runs, and copy its address from the line that it printed at its "+
			"start, or from `bizra status`",
			err)
	}

	a.asked = true
	doc := joined.Document
	if own := a.home.Document; a.home.Identity.Role != "" && own != nil && !continues(doc, own) {
		return fmt.Errorf("%s belongs to another federation, or has a newer document: name a new home with --data-dir",
			a.home.Dir)
	}

	proof, err := a.proof(joined)
	if err != nil {
		return err
	}

	inv, err := p2p.ApplyForInvitation(ctx, a.host, joined, proof)
	if errors.Is(err, p2p.ErrInvitation) {
		return fmt.Errorf("join region %s of %s: %w", joined.Region, doc.Name, err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errUndecided, err)
	}

	who := home.Identity{
		Version:  1,
		Name:     joined.Region + "-" + tail(a.host.ID().String()),
		Region:   joined.Region,
		Role:     home.RoleMember,
		Enrolled: true,
	}

	// A home that renews its invitation keeps its identity.
	return a.home.SaveMember(cmp.Or(a.home.Identity, who), doc, inv.Canonical())
}

// checkFederation refuses a home that could never follow the peer, such as one from before `bizra dev` began afresh. A
// member must be able to start while the peer is down, behind or ahead, so only another document of the same version
// counts.
func (a *applicant) checkFederation(ctx context.Context) error {
	own := a.home.Document
	joined, err := p2p.Join(ctx, a.host, p2p.JoinConfig{Addresses: a.Addresses, Once: true, Logger: a.Log})
	if err == nil && joined.Document.Version == own.Version && joined.Document.Digest() != own.Digest() {
		return fmt.Errorf("%s belongs to another federation than the node at that address: "+
			"name a new home with --data-dir, or delete this one",
			a.home.Dir)
	}
	return nil
}

// proof signs the proof that uses the token, if there is one.
func (a *applicant) proof(joined *p2p.Joined) ([]byte, error) {
	if a.Token == nil {
		return nil, nil
	}

	draft, err := fsm.JoinDraft(joined.Document, joined.Region, a.Token.Public(), a.home.NodeKey)
	if err != nil {
		return nil, err
	}

	env, err := pci.Sign(draft, a.Token)
	if err != nil {
		return nil, err
	}

	a.spent = true
	return env.Canonical(), nil
}

// continues reports whether d may be the same document as own, or a later version of it.
func continues(d, own *federation.Document) bool {
	if d.Version == own.Version+1 {
		return d.Previous == own.Digest()
	}
	isLater := d.Name == own.Name && d.Version > own.Version
	return d.Digest() == own.Digest() || isLater
}
