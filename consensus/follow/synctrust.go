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

// newLightClient returns the light client that verifies snapshots. It advances the client to the latest federation
// document that this node knows, which a replica may have reached before the node itself. With an earlier document, the
// client would accept retired keys.
func (a *syncAttempt) newLightClient(ctx context.Context) (*certificate.Client, error) {
	cfg := &a.follower.cfg
	client := certificate.NewClient(a.Machine().Own)

	// An adoption that the client rejects proves nothing, so the client stays at the last valid document.
	err := fsm.WithView(cfg.Replica, followDocumentsWith(client))
	if err != nil && !errors.Is(err, certificate.ErrAdoption) {
		return nil, err
	}
	if cfg.prepareLightClient == nil {
		return client, nil
	}
	return client, cfg.prepareLightClient(ctx, client)
}

// prepareLightClient advances client through the federation documents in this region's ledger and in all mirrors, and
// lets it fetch vouchers for this mirror.
func (m *Mirror) prepareLightClient(ctx context.Context, client *certificate.Client) error {
	cfg := &m.parent.cfg
	if err := fsm.WithView(cfg.Own, followDocumentsWith(client)); err != nil {
		return err
	}

	for _, region := range cfg.Regions {
		// Ignore errors. A mirror that is closed, damaged or forged must not block the state sync of another one.
		_ = m.parent.Of(region).Read(followDocumentsWith(client))
	}

	return m.allowVouchers(ctx, client)
}

// allowVouchers lets client accept a certificate from before the last key change if enough regions vouch for its state;
// see [certificate.Client.ForVote].
func (m *Mirror) allowVouchers(ctx context.Context, client *certificate.Client) error {
	cfg := &m.parent.cfg
	lock, err := fsm.Query(cfg.Own, func(own *fsm.View) (*attestation.Lock, error) {
		return own.Attestation().Lock(m.region)
	})
	if err != nil {
		return err
	}
	vote, err := lock.LastVote()
	if err != nil {
		return err
	}

	fetchVouchers := func(version int64, point *checkpoint.Checkpoint, take func(certificate.Voucher) bool) {
		cfg.Vouchers(ctx, version, point, take)
	}
	client.ForVote(cfg.OwnRegion, vote.Document, fetchVouchers)
	return nil
}

// reverifyCertificate verifies the certificate of a finished import again, under the latest keys. An import can take
// days and survives restarts, so the node may have learned since its start that the keys were retired.
func (a *syncAttempt) reverifyCertificate(ctx context.Context) error {
	// Catch up first, because a voter that was offline trusts keys that its region may have retired long ago.
	if await := a.follower.cfg.awaitOwnRegion; await != nil {
		if err := await(ctx); err != nil {
			return err
		}
	}

	client, err := a.newLightClient(ctx)
	if err != nil {
		return err
	}

	imported, err := fsm.Open(a.store, a.Machine())
	if err != nil {
		return markUnusable(err)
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

// isInVoucherGrace reports whether a snapshot was rejected for a retired certificate, and the first such rejection was
// less than [voucherGrace] ago. The first one starts that timer.
func (f *Follower) isInVoucherGrace(rejection error) bool {
	if !errors.Is(rejection, certificate.ErrRetired) {
		return false
	}

	if f.retiredRejectedAt.IsZero() {
		f.retiredRejectedAt = time.Now()
	}
	return time.Since(f.retiredRejectedAt) < voucherGrace
}

// snapshotClaim returns the claim that is recorded for a peer whose snapshot the light client rejects.
func snapshotClaim() *claim { return newClaim(RefusedSnapshot, nil) }

// blameSnapshots reports another region to OnRefused if most of its voters offer only snapshots that the light client
// rejects. If it returns an error, Run must end with it.
func (f *Follower) blameSnapshots() error {
	peers := f.peers()
	refused := &Refusal{
		Origin:   f.cfg.Region,
		Index:    f.pos.size,
		Code:     RefusedSnapshot,
		Agreeing: f.history.countClaimants(*snapshotClaim(), peers),
		Peers:    len(peers),
	}
	if !refused.HasMajority() {
		return nil
	}

	// Missing vouchers prove nothing against the region, so do not report them as a forged snapshot.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](f.snapshotTrustErr); ok {
		refused.Code = RefusedUnproven
		refused.Unverified = unvouched.State
	}

	refused.Detail = truncateError(f.snapshotTrustErr.Error())
	f.metrics.refused.WithLabelValues(refused.Code).Inc()
	return f.cfg.OnRefused(refused)
}

// followDocumentsWith returns a function that advances client through the federation documents in a view.
func followDocumentsWith(client *certificate.Client) func(*fsm.View) error {
	return func(v *fsm.View) error { return client.FollowLedger(v.Documents()) }
}
