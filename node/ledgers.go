package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/bizra/bizra/consensus/attester"
	"github.com/bizra/bizra/consensus/follow"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
)

// stateRetryInterval is how often attestation tries to open the state while a Raft snapshot is being installed.
const stateRetryInterval = 50 * time.Millisecond

// ledgers reads the ledger of any region: the node's own state, or a mirror. It implements [attest.Config.Views].
type ledgers struct {
	ctx          context.Context // ends when the node closes
	ownRegion    string
	log          *slog.Logger
	state        *state
	voter        *voter
	certificates *attester.CertificateCache
}

// Own calls fn with a view of the node's own state. While that state is being replaced, it waits.
func (l *ledgers) Own(fn func(*fsm.View) error) error {
	for {
		v, err := l.state.View()
		if err == nil {
			return errors.Join(fn(v), v.Close())
		}
		if !errors.Is(err, fsm.ErrNoState) {
			return err
		}
		if err := periodic.Sleep(l.ctx, stateRetryInterval); err != nil { // until the new snapshot is installed
			return err
		}
	}
}

// Mirror calls fn with a view of another region's mirror, if there is one. It always returns nil, because a damaged
// mirror must not stop the attestation of other regions. After an error, the mirror is checked instead, and rebuilt if
// necessary.
func (l *ledgers) Mirror(origin string, fn func(*fsm.View) error) error {
	if mirror := l.voter.mirrorOf(origin); mirror != nil {
		if err := mirror.Read(fn); err != nil && !errors.Is(err, follow.ErrNoMirror) {
			l.log.Error("failed to read the mirror of another region's ledger", "region", origin, "error", err)
			mirror.ReportReadError(err)
		}
	}
	return nil
}

// storedCertificates returns a region's latest certificate from the node's state or mirror. It implements
// [attester.ServeConfig.Stored].
func (l *ledgers) storedCertificates(region string) (notes [][]byte, err error) {
	// If this region has lost entries, serve the certificate that proves it, which the ledger does not contain.
	if detector := l.voter.lossDetector.Load(); detector != nil && region == l.ownRegion {
		if missing := detector.Missing(); missing != nil {
			return [][]byte{missing}, nil
		}
	}

	err = l.readLedger(region, func(v *fsm.View) error {
		_, note, err := v.LatestCertificate()
		notes = [][]byte{note}
		return err
	})
	return notes, err
}

// readLedger reads this node's state or its mirror of another region's ledger. It returns [follow.ErrNoMirror] if there
// is no such mirror.
func (l *ledgers) readLedger(region string, read func(*fsm.View) error) error {
	if region == l.ownRegion {
		return fsm.WithView(l.state, read)
	}
	if mirror := l.voter.mirrorOf(region); mirror != nil {
		return mirror.Read(read)
	}
	return follow.ErrNoMirror
}

// entriesToKeep returns how many entries of a region's mirror are certified, or were voted for by this region. It
// implements [follow.MirrorsConfig.Keep].
func (l *ledgers) entriesToKeep(region string, v *fsm.View) (int64, error) {
	return follow.EntriesToKeep(region, v, l.certificates.Checkpoint(region), l.Own)
}

// attestedSize returns how many entries of a store are known to be certified or voted for, beyond the store's own
// certificates. It implements [retention.Pruner.Attested].
func (l *ledgers) attestedSize(region string, v *fsm.View) (int64, error) {
	if region == l.ownRegion {
		return 0, nil // a replica of the node's own region records each certificate itself
	}
	return l.entriesToKeep(region, v)
}
