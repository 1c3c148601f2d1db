package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const (
	joinTimeout = time.Minute // for a region that has answered but cannot decide yet, for example during an election
	retryPause  = time.Second
	resumePause = 5 * time.Second
	homesMax    = 64 // for one address
	idTail      = 8  // characters of a peer ID in a name
)

// JoinConfig configures [Join].
type JoinConfig struct {
	// Invitation is an invitation for a read replica or a voter. Without one, the node asks for open membership.
	Invitation *connect.Invitation
	Addresses  []string  // with /p2p/ID; those of the line, if there is one
	Pin        *[32]byte // digest that the document must have without a line; may be nil

	// Listen and Announce are the node's options. A future voter reports the resulting addresses.
	Listen, Announce []string
	// OnWait is called when a future voter begins to wait for the operators.
	OnWait func(fingerprint string)

	NewHost func(p2p.Config) (host.Host, error)
	Log     *slog.Logger
}

// InDefaultDataDir calls use with a data directory below root that the same options find again. With a line, that is
// the data directory of this machine's server. Otherwise the first address has several, and InDefaultDataDir takes the
// next one as long as use returns [datadir.ErrInUse].
func InDefaultDataDir(root string, cfg JoinConfig, use func(dir string) error) error {
	if cfg.Invitation != nil {
		return use(datadir.Default(root))
	}

	target, err := p2p.ParseAddress(cfg.Addresses[0])
	if err != nil {
		return err
	}

	for i := 1; i <= homesMax; i++ {
		dir := filepath.Join(root, fmt.Sprintf("%s-%d", tail(target.ID.String()), i))
		if err := use(dir); !errors.Is(err, datadir.ErrInUse) {
			return err
		}
	}

	return fmt.Errorf("%d nodes that joined this address run in %s: stop one, or name a new home with --data-dir",
		homesMax, root)
}

// RunningDataDir returns a data directory of [InDefaultDataDir] with which a node runs, or "".
func RunningDataDir(root string) string {
	homes, _ := os.ReadDir(root) // there is none until a node has joined
	for _, h := range homes {
		dir := filepath.Join(root, h.Name())
		if used, _ := datadir.InUse(dir); used { // no node runs in a folder that cannot be opened
			return dir
		}
	}
	return ""
}

func tail(id string) string { return id[len(id)-idTail:] }

// Join makes dir the data directory of a read replica, unless it is one already. It has the errors of [connect.Redeem].
func Join(ctx context.Context, dir string, cfg JoinConfig) (err error) {
	locked, fresh, err := datadir.LockNew(dir)
	if err != nil {
		return datadir.WithAdvice(dir, err)
	}
	defer func() { err = errors.Join(err, locked.Unlock()) }()

	a := &applicant{JoinConfig: cfg, home: locked, keepKey: !fresh}
	if a.isSettled() {
		return nil
	}

	err = a.run(ctx)
	if err != nil && !a.keepKey && !a.hasHome() {
		return errors.Join(err, locked.Discard())
	}
	return err
}

type applicant struct {
	JoinConfig
	home    *datadir.DataDir
	host    host.Host
	keepKey bool // the ledger may give it a role
}

func (a *applicant) hasHome() bool { return a.home.Identity.Role != "" }

// invitation returns the public key of the line.
func (a *applicant) invitation() string { return federation.Key(a.Invitation.Key().Public()).String() }

// isSettled reports whether the data directory can start without a question to the region.
func (a *applicant) isSettled() bool {
	switch {
	case !a.hasHome():
		return false
	case a.Invitation != nil:
		return a.home.Identity.Invitation == a.invitation()
	default:
		return !a.home.Identity.Enrolled || a.home.Votes()
	}
}

func (a *applicant) run(ctx context.Context) (err error) {
	// A future voter listens now, so that a port in use is an error before the invitation is spent.
	cfg := p2p.Config{Key: a.home.NodeKey}
	if a.Invitation != nil && a.Invitation.Role == grant.Voter {
		cfg.Listen = a.Listen
		cfg.Announce = a.Announce
	}
	if a.host, err = a.NewHost(cfg); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.host.Close()) }()

	if err := a.checkFederation(ctx); err != nil {
		return err
	}

	hasJoined := a.home.Identity.Enrolled || a.home.Votes()
	switch {
	case hasJoined && a.Invitation != nil:
		a.Log.Warn("this node has joined already, and does not use the new invitation; "+
			"to join as a new node, name an empty folder with --data-dir", "data_dir", a.home.Dir)
		return nil
	case hasJoined:
		return nil
	case a.Invitation != nil:
		return a.useLine(ctx)
	default:
		return a.askOpenly(ctx)
	}
}

// checkFederation refuses a data directory that could never follow the peer, such as one from before `bizra dev` began
// afresh. A read replica must be able to start while the peer is down, behind or ahead, so of its documents only
// another one of the same version counts.
func (a *applicant) checkFederation(ctx context.Context) error {
	own := a.home.Document
	if own == nil {
		return nil
	}
	if a.Invitation != nil && (a.Invitation.Federation != own.Name || a.Invitation.Region != a.home.Identity.Region) {
		return fmt.Errorf("%s belongs to %s/%s, and the invitation is for %s/%s: name a new folder with --data-dir",
			a.home.Dir, own.Name, a.home.Identity.Region, a.Invitation.Federation, a.Invitation.Region)
	}

	joined, err := p2p.Join(ctx, a.host, p2p.JoinConfig{Addresses: a.Addresses, Once: true, Logger: a.Log})
	if err == nil && joined.Document.Version == own.Version && joined.Document.Digest() != own.Digest() {
		return fmt.Errorf("%s belongs to another federation than the node at that address: "+
			"name a new folder with --data-dir, or delete this one",
			a.home.Dir)
	}
	return nil
}

func (a *applicant) useLine(ctx context.Context) error {
	admission, err := a.redeem(ctx)
	if err != nil {
		return err
	}

	a.keepKey = true
	if !admission.Accepted {
		a.OnWait(connect.Fingerprint(a.home.NodeKey.Public()))
		if err := admission.AwaitAccepted(ctx); err != nil {
			// A key that was turned down never counts again, so the next invitation needs a new one.
			a.keepKey = !errors.Is(err, connect.ErrRefused)
			return err
		}
	}

	who := newIdentity(admission.AccessStatus, a.Invitation.Region)
	who.Invitation = a.invitation()
	a.Log.Info("joined "+a.Invitation.Federation+"/"+a.Invitation.Region, "name", who.Name, "data_dir", a.home.Dir)

	// A restored data directory keeps its document, and gets the later ones from the ledger. A new one trusts no
	// document that a voter alone could have made.
	return a.home.SaveReadReplica(who, cmp.Or(a.home.Document, admission.Finder.SignedDocument()))
}

// redeem uses the line. A first attempt ends if nobody answers, because a person may have pasted a wrong line. A node
// that was restarted while it waited goes on waiting.
func (a *applicant) redeem(ctx context.Context) (*connect.Enrollment, error) {
	who := grant.Invitee{Key: a.home.NodeKey}
	if a.Invitation.Role == grant.Voter {
		who.Addresses = reportable(p2p.OwnAddresses(a.host))
	}

	resumes := a.keepKey && !a.hasHome()
	for {
		admission, err := connect.Redeem(ctx, a.host, a.Invitation, who)
		undecided := errors.Is(err, connect.ErrUndecided)
		a.keepKey = a.keepKey || undecided
		if resumes && errors.Is(err, connect.ErrRefused) {
			return nil, fmt.Errorf("%w (to begin again with a new key, delete %s)", err, a.home.Dir)
		}

		mayPass := undecided || errors.Is(err, connect.ErrUnreachable)
		if !resumes || !mayPass {
			return admission, err
		}

		a.Log.Warn("not joined yet; trying again", "error", err)
		if periodic.Sleep(ctx, resumePause) != nil {
			return nil, err
		}
	}
}

// reportable returns the addresses of a voter for the ledger. Loopback counts only if there is nothing else.
func reportable(own []string) []string {
	if !p2p.OnLoopback(own) {
		own = slices.DeleteFunc(own, func(address string) bool { return p2p.OnLoopback([]string{address}) })
	}
	return own[:min(len(own), federation.AddressesMax)]
}

// askOpenly joins the region of the first peer that answers, and believes its document.
func (a *applicant) askOpenly(ctx context.Context) error {
	joined, err := p2p.Join(ctx, a.host, p2p.JoinConfig{Addresses: a.Addresses, Pin: a.Pin, Once: true, Logger: a.Log})
	if errors.Is(err, p2p.ErrPin) {
		return fmt.Errorf("%w: this is another federation, or its document has changed", err)
	}
	if err != nil {
		return fmt.Errorf("%w: check that the node runs, and copy its address from the line that it printed at its "+
			"start, or from `bizra status`",
			err)
	}

	for deadline := time.Now().Add(joinTimeout); ; {
		answer, err := p2p.RequestAccess(ctx, a.host, joined.From, p2p.AccessRequest{Open: true})
		if err == nil && answer.Refusal != "" {
			refusal := &connect.RefusedError{Reason: answer.Status.Reason, Message: answer.Refusal}
			return fmt.Errorf("join region %s of %s: %w", joined.Region, joined.Document.Name, refusal)
		}

		a.keepKey = true
		if err == nil {
			return a.home.SaveReadReplica(newIdentity(answer.Status, joined.Region), joined.Document)
		}

		a.Log.Warn("not joined yet; trying again", "error", err)
		if time.Now().After(deadline) || periodic.Sleep(ctx, retryPause) != nil {
			return fmt.Errorf("%w: %w", connect.ErrUndecided, err)
		}
	}
}

func newIdentity(standing p2p.AccessStatus, region string) datadir.Identity {
	return datadir.Identity{
		Version:  1,
		Name:     standing.Name,
		Region:   region,
		Role:     datadir.RoleReadReplica,
		Enrolled: true,
		Leased:   standing.Leased,
	}
}
