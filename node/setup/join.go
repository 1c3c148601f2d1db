package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

const resumePause = 5 * time.Second

// JoinConfig configures [Join].
type JoinConfig struct {
	// Invitation is an invitation for a read replica or a voter. Without one, the node asks to be a read replica.
	Invitation *connect.Invitation
	Addresses  []string  // with /p2p/ID; those of the invitation code, if there is one
	Pin        *[32]byte // digest that the document must have without an invitation code; may be nil

	// Listen and Announce are the node's options. A future voter reports the resulting addresses.
	Listen, Announce []string
	// OnWait is called when the node begins to wait for the operators.
	OnWait func(fingerprint string)

	NewHost func(p2p.Config) (host.Host, error)
	Log     *slog.Logger
}

// Join makes dir the data directory of a read replica, unless it is one already. If operators must accept the node,
// it waits until they do or ctx ends. It has the errors of [connect.Redeem].
func Join(ctx context.Context, dir string, cfg JoinConfig) (err error) {
	locked, fresh, err := datadir.LockNew(dir)
	if err != nil {
		return datadir.WithAdvice(dir, err)
	}
	defer func() { err = errors.Join(err, locked.Unlock()) }()

	a := &applicant{JoinConfig: cfg, dataDir: locked, keepKey: !fresh}
	if a.canStartOffline() {
		return nil
	}

	// The directory may be the mount point of an existing node's volume.
	if fresh {
		a.OnWait = func(fingerprint string) {
			a.Log.Info("the data directory is empty, so this node joins as a new one", "data_dir", dir)
			cfg.OnWait(fingerprint)
		}
	}

	err = a.run(ctx)
	if fresh && cfg.Invitation != nil && errors.Is(err, connect.ErrRefused) {
		err = fmt.Errorf("%s is empty. If this node has joined before, mount its volume and start it again. "+
			"The region refused it as a new node: %w", dir, err)
	}
	if err != nil && !a.keepKey && !a.hasDataDir() {
		return errors.Join(err, locked.Discard())
	}
	return err
}

type applicant struct {
	JoinConfig
	dataDir *datadir.DataDir
	host    host.Host
	keepKey bool // the ledger may give it a role
}

func (a *applicant) hasDataDir() bool { return a.dataDir.Identity.Role != "" }

// invitationKey returns the public key of the invitation.
func (a *applicant) invitationKey() string {
	return federation.Key(a.Invitation.Key().Public()).String()
}

// canStartOffline reports whether the data directory can start without a question to the region.
func (a *applicant) canStartOffline() bool {
	switch {
	case !a.hasDataDir():
		return false
	case a.Invitation != nil:
		return a.dataDir.Identity.Invitation == a.invitationKey()
	default:
		return !a.dataDir.Identity.Enrolled || a.dataDir.Votes()
	}
}

func (a *applicant) run(ctx context.Context) (err error) {
	// A future voter listens now, so that a port in use is an error before the invitation is spent.
	cfg := p2p.Config{Key: a.dataDir.NodeKey, Logger: a.Log}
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

	hasJoined := a.dataDir.Identity.Enrolled || a.dataDir.Votes()
	switch {
	case hasJoined && a.Invitation != nil:
		a.Log.Warn("this node has already joined, so the new invitation is ignored; "+
			"to join as a new node, specify an empty directory with --data-dir", "data_dir", a.dataDir.Dir)
		return nil
	case hasJoined:
		return nil
	case a.Invitation != nil:
		return a.useInvitation(ctx)
	default:
		return a.requestUninvited(ctx)
	}
}

// checkFederation refuses a data directory that could never follow the peer, such as one from before `bizra dev` began
// afresh. If the region refuses the node, it only warns, because the peer may be behind.
func (a *applicant) checkFederation(ctx context.Context) error {
	own := a.dataDir.Document
	if own == nil {
		return nil
	}
	if a.Invitation != nil &&
		(a.Invitation.Federation != own.Name || a.Invitation.Region != a.dataDir.Identity.Region) {
		return fmt.Errorf("%s belongs to %s/%s, but the invitation is for %s/%s: specify a new directory "+
			"with --data-dir",
			a.dataDir.Dir, own.Name, a.dataDir.Identity.Region, a.Invitation.Federation, a.Invitation.Region)
	}

	joined, err := p2p.Join(ctx, a.host, p2p.JoinConfig{
		Addresses: a.Addresses,
		Region:    a.dataDir.Identity.Region,
		Known:     p2p.KnownFrom(own, a.dataDir.Identity.Region),
		Once:      true,
		Logger:    a.Log,
	})
	if isAnotherFederation(own, joined, err) {
		return fmt.Errorf("%s belongs to %s/%s, but the node at that address belongs to another federation: "+
			"check the address, or specify a new data directory with --data-dir",
			a.dataDir.Dir, own.Name, a.dataDir.Identity.Region)
	}

	// A holder of an invitation joins again after its lease has ended.
	if err == nil && joined.Refusal != "" && a.Invitation == nil {
		a.Log.Warn("the region rejected this node; to join with a new key, stop the node and move its data "+
			"directory elsewhere", "reason", joined.Refusal, "data_dir", a.dataDir.Dir)
	}
	return nil
}

// isAnotherFederation evaluates the result of [p2p.Join] for the holder of a document. A node must be able to start
// while the peer is down, behind or ahead, so of the peer's documents only another one of the same version counts.
func isAnotherFederation(own *federation.Document, joined *p2p.Joined, err error) bool {
	if err != nil {
		return errors.Is(err, p2p.ErrUnknownCaller)
	}
	return joined.Document.Version == own.Version && joined.Document.Digest() != own.Digest()
}

func (a *applicant) useInvitation(ctx context.Context) error {
	admission, err := a.redeem(ctx)
	if err != nil {
		return err
	}

	a.keepKey = true
	if !admission.Accepted {
		a.OnWait(connect.Fingerprint(a.dataDir.NodeKey.Public()))
		if err := admission.AwaitAccepted(ctx); err != nil {
			// A key that was turned down never counts again, so the next invitation needs a new one.
			a.keepKey = !errors.Is(err, connect.ErrRefused)
			return err
		}
	}

	who := newIdentity(admission.AccessStatus, a.Invitation.Region)
	who.Invitation = a.invitationKey()
	who.InvitedAsVoter = a.Invitation.Role == grant.Voter
	a.Log.Info("joined "+a.Invitation.Federation+"/"+a.Invitation.Region, "name", who.Name, "data_dir", a.dataDir.Dir)

	// A restored data directory keeps its document, and gets the later ones from the ledger. A new one trusts no
	// document that a voter alone could have made.
	return a.dataDir.SaveReadReplica(who, cmp.Or(a.dataDir.Document, admission.Finder.SignedDocument()))
}

// redeem uses the invitation code. A first attempt soon ends if nobody responds, because a person may have pasted a
// wrong one. A node that was restarted while it waited goes on waiting.
func (a *applicant) redeem(ctx context.Context) (*connect.Enrollment, error) {
	who := grant.Invitee{Key: a.dataDir.NodeKey}
	if a.Invitation.Role == grant.Voter {
		who.Addresses = reportableAddresses(p2p.OwnAddresses(a.host))
	}

	resumes := a.keepKey && !a.hasDataDir()
	for {
		admission, err := connect.Redeem(ctx, a.host, a.Invitation, who)
		undecided := errors.Is(err, connect.ErrUndecided)
		a.keepKey = a.keepKey || undecided
		if resumes && errors.Is(err, connect.ErrRefused) {
			return nil, fmt.Errorf("%w (to start over with a new key, delete %s)", err, a.dataDir.Dir)
		}

		mayPass := undecided || errors.Is(err, connect.ErrUnreachable)
		if !mayPass || !resumes {
			return admission, err
		}

		a.Log.Warn("failed to join; retrying", "error", err)
		if periodic.Sleep(ctx, resumePause) != nil {
			return nil, err
		}
	}
}

// reportableAddresses returns the addresses of a voter for the ledger. Loopback IPs count only if there is nothing
// else.
//
// The name localhost stays, because only --announce adds it, as for a container's port that is published on its host.
func reportableAddresses(own []string) []string {
	isLoopbackIP := func(address string) bool {
		return strings.HasPrefix(address, "/ip") && p2p.OnLoopback([]string{address})
	}
	if !p2p.OnLoopback(own) {
		own = slices.DeleteFunc(own, isLoopbackIP)
	}
	return own[:min(len(own), federation.AddressesMax)]
}

func newIdentity(standing p2p.AccessStatus, region string) datadir.Identity {
	return datadir.Identity{
		Version:  datadir.FormatVersion,
		Name:     standing.Name,
		Region:   region,
		Role:     datadir.RoleReadReplica,
		Enrolled: true,
		Leased:   standing.Leased,
	}
}
