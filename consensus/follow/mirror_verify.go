package follow

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// This file verifies the state of a mirror that started from a snapshot, after the import and after each key change;
// see "Imported states" in docs/spec/safety.md. An unverified mirror keeps following its region, because it may reach
// a certificate under the new keys that way.

const (
	verifyInterval = time.Second // between two checks for new keys; doubled after each failed verification
	verifyRetryMax = 30 * time.Second

	// voucherGrace is how long missing vouchers raise no alarm. Right after a change of keys, the other regions may
	// still be adopting the document or importing a snapshot.
	voucherGrace = 30 * time.Second
)

// stateVerifier verifies the state of one open mirror.
type stateVerifier struct {
	mirror  *Mirror
	replica *storedMirror

	failures    int          // consecutive
	voucherWait progressMark // since when vouchers have been missing for the state at this size
}

// newVerifier returns a verifier for a replica that started from a snapshot, and so relies on signatures for its state.
// It returns nil if the replica was replayed from entry 0, or if it has no store in which to record a verification.
func (m *Mirror) newVerifier(replica MirrorReplica) *stateVerifier {
	stored, hasStore := replica.(*storedMirror)
	if !hasStore {
		return nil
	}

	list, err := fsm.Query(replica, (*fsm.View).Verifications)

	// A replayed state depends on no signatures, so it counts as verified under any version of the keys.
	if err == nil && list.VersionAt(0) == fsm.AnyVersion {
		return nil
	}
	return &stateVerifier{mirror: m, replica: stored}
}

// startVerifier starts a background task that verifies the state of a replica that started from a snapshot: after the
// import, and again after each change of the federation's keys. Call stop before the replica is closed.
func (m *Mirror) startVerifier(ctx context.Context, replica MirrorReplica) (stop func()) {
	verifier := m.newVerifier(replica)
	if verifier == nil {
		return func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	var task periodic.Task
	task.Start(0, func() time.Duration { return verifier.poll(ctx) })

	return func() {
		cancel()
		task.Stop()
	}
}

// poll verifies the state that a mirror imported from a snapshot, unless that is verified under the federation's active
// keys. It raises the alarm if vouchers stay missing. It returns the delay until the next call.
func (v *stateVerifier) poll(ctx context.Context) time.Duration {
	err := catchPanic(func() error { return v.verify(ctx) })
	if err == nil {
		v.failures = 0
		v.voucherWait = progressMark{}
		return verifyInterval
	}

	v.mirror.parent.cfg.Logger.Debug("mirror state not verified yet",
		"mirror_of", v.mirror.region, "error", err)

	// A canceled request gets no vouchers either, which must not raise the alarm.
	if unvouched, ok := errors.AsType[*certificate.UnvouchedError](err); ok && ctx.Err() == nil {
		v.reportUnvouched(unvouched)
	}

	v.failures++
	return periodic.Backoff(verifyInterval, verifyRetryMax, v.failures)
}

// verify makes sure that the state that a mirror imported from a snapshot is verified under the keys in this region's
// active federation document. If it is not, verify checks a certificate, or else vouchers, and records the result in
// the mirror. It returns nil only if the state is verified.
func (v *stateVerifier) verify(ctx context.Context) error {
	cfg := &v.mirror.parent.cfg
	doc, verified, err := v.mirror.isVerified(v.replica)
	if err != nil || verified {
		return err
	}

	// size is the number of entries whose state the certificate or the vouchers confirm.
	size, err := v.verifyCheckpoint(ctx, doc)
	if err != nil {
		return err
	}

	// If this voter lags, doc may have keys that its region has already retired, and that may have leaked. So catch up
	// with the leader, and check that the keys are still the same after the signatures arrived.
	if err := v.mirror.awaitOwnRegion(ctx); err != nil {
		return err
	}
	latest, err := fsm.Query(cfg.Own, (*fsm.View).Document)
	if err != nil {
		return err
	}
	if latest.KeysSince() != doc.KeysSince() {
		return certificate.ErrRetired
	}

	if err := v.replica.RecordVerification(fsm.Verification{Version: doc.Version, Size: size}); err != nil {
		return err
	}

	cfg.Logger.Info("verified the mirror's imported state under the active keys",
		"mirror_of", v.mirror.region, "size", size, "version", doc.Version)
	v.mirror.setStatus(func(st *MirrorStatus) { st.Unverified = checkpoint.StateID{} })
	cfg.OnOpened(v.mirror.region) // announce the mirror again, now that its state can be trusted
	return nil
}

// verifyCheckpoint returns the size of a checkpoint whose state is confirmed by signatures under the keys in doc. It
// tries the checkpoint of the latest certificate first. If the keys have changed since, it needs vouchers instead:
// other regions' signed statements that the state is correct.
func (v *stateVerifier) verifyCheckpoint(ctx context.Context, doc *federation.Document) (size int64, err error) {
	var certified, last *entry.UnsignedCheckpoint
	var note []byte
	err = fsm.WithView(v.replica, func(mirror *fsm.View) error {
		var err1, err2 error
		certified, note, err1 = mirror.LatestCertificate()
		last, err2 = mirror.LastCheckpoint()
		return errors.Join(err1, err2)
	})
	if err != nil {
		return 0, err
	}

	// Trust only doc. Do not let the client advance to later federation documents from mirrors, because retired keys
	// can forge a chain of documents to any version.
	client := certificate.NewClient(doc)
	if err := v.mirror.allowVouchers(ctx, client, nil /* turn */); err != nil {
		return 0, err
	}

	_, err = client.Verify(note)
	if err == nil {
		return certified.Size, nil
	}

	// The mirrors in other regions may start, or be verified, only after that certificate. They can then vouch only for
	// a later checkpoint.
	if last.Size > certified.Size && client.VerifyState(last.Checkpoint()) == nil {
		return last.Size, nil
	}
	return 0, err
}

// reportUnvouched is called when too few regions have vouched for the state that a mirror imported from a snapshot. It
// raises the alarm only after voucherGrace, because right after a key change, the others may not be ready yet. The
// grace period restarts whenever the error names a different ledger size.
func (v *stateVerifier) reportUnvouched(unvouched *certificate.UnvouchedError) {
	size := unvouched.State.Head.Size
	if v.voucherWait.size != size {
		v.voucherWait = progressMark{since: time.Now(), size: size}
	}
	if time.Since(v.voucherWait.since) < voucherGrace {
		return
	}

	v.mirror.setStatus(func(st *MirrorStatus) { st.Unverified = unvouched.State })
	v.mirror.parent.cfg.OnRefused(&Refusal{
		Origin:   v.mirror.region,
		Index:    size,
		Code:     RefusedUnproven,
		Detail:   truncateError(unvouched.Error()),
		Agreeing: 1,
		Peers:    1,
	})
}

// isVerified returns the active federation document of this node's region, and whether the replica's state can be
// trusted under its keys: it was replayed from entry 0, or signatures under these keys have confirmed it.
func (m *Mirror) isVerified(replica MirrorReplica) (doc *federation.Document, verified bool, err error) {
	if doc, err = fsm.Query(m.parent.cfg.Own, (*fsm.View).Document); err != nil {
		return nil, false, err
	}

	err = fsm.WithView(replica, func(mirror *fsm.View) (err error) {
		_, verified, err = mirror.VerifiedFrom(doc)
		return err
	})
	return doc, verified, err
}

// awaitOwnRegion waits until this voter has caught up with its own region, and so knows the region's latest federation
// document.
func (m *Mirror) awaitOwnRegion(ctx context.Context) error {
	if err := m.parent.cfg.AwaitOwn(ctx); err != nil {
		return fmt.Errorf("request this region's latest federation document: %w", err)
	}
	return nil
}
