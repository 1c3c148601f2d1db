package follow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// lightClient returns the client that verifies snapshots. It begins with the latest document that this node knows,
// which a replica may have reached before the node itself.
func (a *syncAttempt) lightClient(ctx context.Context) (*certificate.Client, error) {
	cfg := &a.follower.cfg
	client := certificate.NewClient(a.Machine().Own)

	// A document that the client refuses proves nothing, so it does not count as known.
	err := fsm.WithView(cfg.Replica, followWith(client))
	if err != nil && !errors.Is(err, certificate.ErrAdoption) {
		return nil, err
	}
	if cfg.inform == nil {
		return client, nil
	}
	return client, cfg.inform(ctx, client)
}

// inform tells the light client of a mirror about the documents in all ledgers, and lets it ask for vouchers.
func (c *Mirror) inform(ctx context.Context, client *certificate.Client) error {
	cfg := &c.set.cfg
	if err := fsm.WithView(cfg.Own, followWith(client)); err != nil {
		return err
	}

	for _, region := range cfg.Regions {
		// A mirror that is closed, damaged or forged must not stop the others. It only has nothing to add.
		_ = c.set.Of(region).Read(followWith(client))
	}

	return c.allowVouchers(ctx, client)
}

// allowVouchers calls [certificate.Client.ForVote] for this mirror.
func (c *Mirror) allowVouchers(ctx context.Context, client *certificate.Client) error {
	cfg := &c.set.cfg
	lock, err := fsm.Query(cfg.Own, func(own *fsm.View) (*attestation.Lock, error) {
		return own.Attestation().Lock(c.region)
	})
	if err != nil {
		return err
	}
	vote, err := lock.LastVote()
	if err != nil {
		return err
	}

	ask := func(version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		cfg.Vouchers(ctx, version, point, take)
	}
	client.ForVote(cfg.OwnRegion, vote.Document, ask)
	return nil
}

// verifyAgain verifies the certificate of a finished import. An import can take days and survives restarts, so the node
// may have learned since its beginning that the keys were retired.
func (a *syncAttempt) verifyAgain(ctx context.Context) error {
	// A voter that was offline trusts keys that its region may have retired long ago.
	if await := a.follower.cfg.awaitOwn; await != nil {
		if err := await(ctx); err != nil {
			return err
		}
	}

	client, err := a.lightClient(ctx)
	if err != nil {
		return err
	}

	imported, err := fsm.Open(a.store, a.Machine())
	if err != nil {
		return unusable(err)
	}

	err = fsm.WithView(imported, func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		if err := errors.Join(err, client.FollowLedger(v.Documents())); err != nil {
			return err
		}
		_, err = client.Verify(note)
		return err
	})
	if err != nil {
		err = fmt.Errorf("%w: %w: %w", snapshot.ErrInvalid, snapshot.ErrUntrusted, err)
	}
	return errors.Join(err, imported.Close())
}

// awaitsVouchers reports whether a refused snapshot is still within [voucherGrace].
func (f *Follower) awaitsVouchers(refusal error) bool {
	if !errors.Is(refusal, certificate.ErrRetired) {
		return false
	}

	if f.retiredSince.IsZero() {
		f.retiredSince = time.Now()
	}
	return time.Since(f.retiredSince) < voucherGrace
}

// snapshotClaim is the claim of a peer whose snapshot the light client refuses.
func snapshotClaim() *claim { return newClaim(RefusedSnapshot, nil) }

// blameSnapshots reports another region if most of its voters offer only snapshots that the light client refuses. If it
// returns an error, Run must end with it.
func (f *Follower) blameSnapshots() error {
	peers := f.peers()
	refused := &Refusal{
		Origin:   f.cfg.Region,
		Index:    f.at.size,
		Code:     RefusedSnapshot,
		Agreeing: f.history.claimants(*snapshotClaim(), peers),
		Peers:    len(peers),
	}
	if !refused.HasMajority() {
		return nil
	}

	// Missing vouchers prove nothing against the region.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](f.untrusted); ok {
		refused.Code = RefusedUnproven
		refused.Unverified = unvouched.State
	}

	refused.Detail = cut(f.untrusted.Error())
	f.metrics.refused.WithLabelValues(refused.Code).Inc()
	return f.cfg.OnRefused(refused)
}

// followWith returns a function that lets a light client follow the documents in a view.
func followWith(client *certificate.Client) func(*fsm.View) error {
	return func(v *fsm.View) error { return client.FollowLedger(v.Documents()) }
}
