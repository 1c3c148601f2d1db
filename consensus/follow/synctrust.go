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

// newLightClient returns the light client that verifies the certificates of snapshots, with the regions' keys from a
// federation document. It advances the client to the latest document in any of this node's ledgers, which may be ahead
// of the node's own. With an earlier document, the client would accept retired keys. turn is the share in
// whose turn the client is used, or nil.
func (a *syncAttempt) newLightClient(ctx context.Context, turn *cpuShare) (*certificate.Client, error) {
	cfg := &a.follower.cfg
	client := certificate.NewClient(a.Machine().Own)

	// ErrAdoption means that a later document in the replica lacks valid signatures. That proves nothing, so the client
	// stays at the last valid one.
	err := fsm.WithView(cfg.Replica, followDocumentsWith(client))
	if err != nil && !errors.Is(err, certificate.ErrAdoption) {
		return nil, err
	}
	if cfg.prepareLightClient == nil {
		return client, nil
	}
	return client, cfg.prepareLightClient(ctx, client, turn)
}

// prepareLightClient readies client to verify a snapshot for this mirror. It advances the client to the latest
// federation document, and so to the latest keys, in this region's ledger and in the mirrors of all others. It also
// lets the client ask other regions to vouch for a snapshot from before a key change.
func (m *Mirror) prepareLightClient(ctx context.Context, client *certificate.Client, turn *cpuShare) error {
	cfg := &m.parent.cfg
	if err := fsm.WithView(cfg.Own, followDocumentsWith(client)); err != nil {
		return err
	}

	for _, region := range cfg.Regions {
		// Ignore errors. A mirror that is closed, damaged or forged must not block the state sync of another one.
		_ = m.parent.Of(region).Read(followDocumentsWith(client))
	}

	return m.allowVouchers(ctx, client, turn)
}

// allowVouchers lets client accept a certificate from before the last key change, if enough regions send vouchers:
// signed statements that its state is correct. See [certificate.Client.ForVote].
func (m *Mirror) allowVouchers(ctx context.Context, client *certificate.Client, turn *cpuShare) error {
	cfg := &m.parent.cfg

	// Find the version of the federation document under which this region last voted for (cosigned) the mirrored
	// ledger. A federation's second region needs fewer vouchers before its first vote.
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
		turn.awaitOutsideTurn(func() { cfg.Vouchers(ctx, version, point, take) })
	}
	client.ForVote(cfg.OwnRegion, vote.Document, fetchVouchers)
	return nil
}

// reverifyCertificate verifies the certificate of a snapshot again after its import, under the latest keys. An import
// can take days and survives restarts, so the node may have learned since its start that the keys were retired.
func (a *syncAttempt) reverifyCertificate(ctx context.Context) error {
	// Catch up first, because a voter that was offline trusts keys that its region may have retired long ago.
	if await := a.follower.cfg.awaitOwnRegion; await != nil {
		if err := await(ctx); err != nil {
			return err
		}
	}

	client, err := a.newLightClient(ctx, nil /* turn */)
	if err != nil {
		return err
	}

	imported, err := fsm.Open(a.store, a.Machine())
	if err != nil {
		return markUnusable(err)
	}

	err = fsm.WithView(imported, func(v *fsm.View) error {
		// The imported ledger may itself contain later federation documents, with new keys.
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

// isInVoucherGrace reports whether a snapshot was rejected because retired keys signed it, and the first such rejection
// was less than [voucherGrace] ago. The first one starts that timer. It is too early for an alarm then, because right
// after a key change, other regions may not be ready to vouch for the snapshot's state.
func (f *Follower) isInVoucherGrace(rejection error) bool {
	if !errors.Is(rejection, certificate.ErrRetired) {
		return false
	}

	if f.retiredRejectedAt.IsZero() {
		f.retiredRejectedAt = time.Now()
	}
	return time.Since(f.retiredRejectedAt) < voucherGrace
}

// snapshotClaim returns the marker that is recorded for a peer whose snapshot has an untrusted certificate, so that
// such peers can be counted.
func snapshotClaim() *claim { return newClaim(RefusedSnapshot, nil) }

// blameSnapshots reports the followed region to OnRefused if most of its voters offer only snapshots whose certificates
// this node does not trust. If it returns an error, Run must end with it.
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

	// After a key change, a snapshot needs other regions to vouch for its state. If too few have, that proves nothing
	// against this one, so do not report a forged snapshot.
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
