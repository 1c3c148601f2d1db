package attester

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

// Errors of [LossDetector.Check].
var (
	// ErrEntriesLost means that the region's committed ledger does not contain one of the region's certificates.
	ErrEntriesLost = errors.New("this region has lost attested entries")
	// ErrQueryingPeers means that the voter has just started, and is still querying its peers.
	ErrQueryingPeers = errors.New("this voter is still querying its peers for the region's latest certificate")

	errUnconfirmed = errors.New("this voter holds a certificate for entries that it has not applied")
)

const (
	confirmDelay        = 100 * time.Millisecond // a follower usually applies a new certificate's entries in this time
	confirmRetry        = time.Second
	confirmIdleInterval = time.Hour // or until the next certificate that the ledger lacks
)

// LossConfig configures a [LossDetector]. All fields are required.
type LossConfig struct {
	Region   string
	Document func() *federation.Document // the node's latest
	State    fsm.ViewOpener
	// CatchUp waits until State has everything that the region committed before the call.
	CatchUp func(context.Context) error
	// Path is the file that stores the certificate of lost entries.
	Path string

	Host   host.Host
	Access *p2p.Access
	// Connecting is [p2p.PeerManager.Connecting].
	Connecting func() bool
	// Disabled reports whether the node simulates a Byzantine region, which ignores its losses.
	Disabled func() bool
	Logger   *slog.Logger
}

// LossDetector detects that a whole region is running from older copies of its disks. Such a region has forgotten
// entries, checkpoints and locks. It would acknowledge new proofs in place of attested ones, and so sign evidence
// against itself (docs/design/reasons.md#an-old-disk-is-remembered).
//
// The rule is that a voter accepts and signs nothing while it has a verified certificate of its region that its ledger
// does not contain. On a voter that only lags, that soon ends. If it still holds after the voter has caught up with its
// region, the entries are lost. The voter then saves the certificate and sends it to the other voters.
//
// Nothing has to be reset. A certificate stops blocking the voter once the ledger contains it, or the region is
// recovered.
//
// It is safe for concurrent use.
type LossDetector struct {
	cfg    LossConfig
	ctx    context.Context
	cancel context.CancelFunc

	missing     atomic.Pointer[missingCertificate] // nil if there is none
	missingMu   sync.Mutex                         // held while a certificate is stored in missing
	confirmTask periodic.Task                      // runs confirmLoss
	savedLoss   *missingCertificate                // the one in the file, or nil; owned by confirmLoss

	notify      *network.NotifyBundle
	queryTask   periodic.Task             // runs queryPeers
	requests    sync.WaitGroup            // requests to peers
	caughtUpAt  atomic.Pointer[time.Time] // when the voter first caught up, or nil
	startupDone chan struct{}             // closed when the first queries have finished or timed out

	mu    sync.Mutex // guards peers and its elements
	peers map[peer.ID]*peerQueryState
}

// missingCertificate is a verified certificate that the ledger did not contain. It is immutable.
type missingCertificate struct {
	note       []byte
	head       checkpoint.TreeHead
	verifiedBy *federation.Document
	lost       bool // the committed ledger does not contain it either
}

// NewLossDetector starts a detector, which blocks this voter if its ledger lacks entries that a quorum has certified.
// It loads any such certificate that an earlier run has saved, and starts querying peers for others. Close stops it.
func NewLossDetector(cfg LossConfig) (*LossDetector, error) {
	d := &LossDetector{cfg: cfg, startupDone: make(chan struct{}), peers: map[peer.ID]*peerQueryState{}}

	note, err := os.ReadFile(cfg.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("check whether the region has lost entries: %w", err)
	}
	if err == nil {
		d.savedLoss = &missingCertificate{note: note, verifiedBy: cfg.Document(), lost: true}
		// The certificate no longer verifies if the region has since been recovered, with new keys. confirmLoss then
		// removes the file.
		if cp, err := certificate.VerifyKeys(note, d.savedLoss.verifiedBy, cfg.Region); err == nil {
			d.savedLoss.head = checkpoint.HeadOf(cp)
			d.missing.Store(d.savedLoss)
		}
	}

	d.ctx, d.cancel = context.WithCancel(context.Background())
	d.confirmTask.Start(confirmDelay, d.confirmLoss)
	d.startQuerying()
	return d, nil
}

// Close stops the detector and waits for its goroutines. Check still works.
func (d *LossDetector) Close() error {
	d.cancel()
	d.cfg.Host.Network().StopNotify(d.notify)
	d.confirmTask.Stop()
	d.queryTask.Stop()
	d.requests.Wait()
	return nil
}

// Check returns an error if the voter must not accept proofs or sign now: it has a certificate for entries that its
// ledger lacks, or has just started and is still querying its peers for one. All errors except [ErrEntriesLost] are
// temporary.
func (d *LossDetector) Check() error {
	if missing := d.currentMissingCertificate(); missing != nil {
		return missing.err()
	}

	select {
	case <-d.startupDone:
		return nil
	default:
		return ErrQueryingPeers
	}
}

// Await is like [LossDetector.Check], but first waits a few seconds at most for the queries by which a starting voter
// learns whether its region has lost entries.
func (d *LossDetector) Await(ctx context.Context) error {
	select {
	case <-d.startupDone:
		return d.Check()
	default:
	}

	// Limit the wait, because startupDone is closed only after this voter has caught up with its region. A leader does
	// so immediately, but one that has lost its leadership meanwhile may never do so.
	ctx, cancel := context.WithTimeout(ctx, 2*startupWaitMax)
	defer cancel()

	select {
	case <-d.startupDone:
	case <-ctx.Done():
	case <-d.ctx.Done():
	}
	return d.Check()
}

// Lost returns an error that matches [ErrEntriesLost] if the region has lost entries, and otherwise nil.
func (d *LossDetector) Lost() error {
	if missing := d.currentMissingCertificate(); missing != nil && missing.lost {
		return missing.err()
	}
	return nil
}

// err returns the error that blocks a voter whose ledger lacks this certificate's entries: [ErrEntriesLost] with
// instructions if the loss is confirmed, and a temporary one while the voter may only be lagging.
func (m *missingCertificate) err() error {
	if !m.lost {
		return errUnconfirmed
	}
	return fmt.Errorf("%w: it holds a certificate for its first %d entries that does not match its ledger, so its "+
		"voters are running from older copies of their disks. It will not accept proofs or sign anything. Stop "+
		"all voters and run `bizra region recover --data-dir DIR` on one of them. If a voter stopped because the "+
		"region is missing its entries, use that voter",
		ErrEntriesLost, m.head.Size)
}

// Observe must be called with everything that may be a certificate of this region, whoever has sent it. If it is a
// valid certificate for entries that the ledger does not contain, the region may have lost them. Observe then keeps the
// voter from accepting proofs or signing, and schedules [LossDetector.confirmLoss]. It ignores everything else.
func (d *LossDetector) Observe(note []byte) {
	// Check the ledger first. It contains nearly every certificate, and that is cheaper than verifying the signatures.
	cp, err := checkpoint.ParseUnverified(note)
	if err != nil || cp.Region() != d.cfg.Region {
		return
	}
	head := checkpoint.HeadOf(cp)
	if lacks, err := d.ledgerLacks(head); err == nil && !lacks {
		return
	}

	doc := d.cfg.Document()
	if _, err := certificate.VerifyKeys(note, doc, d.cfg.Region); err != nil {
		return
	}

	d.missingMu.Lock()
	defer d.missingMu.Unlock()

	// Keep only the largest certificate: they extend each other, so a ledger that contains it contains all. A confirmed
	// loss is never replaced.
	if known := d.currentMissingCertificate(); known == nil || (!known.lost && known.head.Size < head.Size) {
		d.missing.Store(&missingCertificate{note: note, head: head, verifiedBy: doc})
		d.confirmTask.RunWithin(confirmDelay)
	}
}

// Missing returns the verified certificate that this voter's ledger does not contain, or nil.
func (d *LossDetector) Missing() []byte {
	if missing := d.currentMissingCertificate(); missing != nil {
		return missing.note
	}
	return nil
}

// currentMissingCertificate returns the certificate that blocks this voter, because it covers entries that the ledger
// lacks, or nil. It checks the stored one again, and clears it if the ledger has caught up or the region was recovered.
func (d *LossDetector) currentMissingCertificate() *missingCertificate {
	for {
		missing := d.missing.Load()
		if missing == nil || d.cfg.Disabled() { // disabled only to simulate a Byzantine region
			return nil
		}

		// If the ledger cannot be read, stay blocked.
		if stillMissing, err := d.isStillMissing(missing); stillMissing || err != nil {
			return missing
		}
		// Observe may have stored another certificate meanwhile, which the next iteration checks.
		d.missing.CompareAndSwap(missing, nil)
	}
}

// isStillMissing reports whether the ledger still lacks the entries that a certificate covers, and the certificate is
// still valid under the keys of the node's latest federation document. It is not once the region has been recovered and
// has new keys.
func (d *LossDetector) isStillMissing(m *missingCertificate) (bool, error) {
	lacks, err := d.ledgerLacks(m.head)
	if err != nil || !lacks {
		return false, err
	}

	if doc := d.cfg.Document(); doc != m.verifiedBy {
		_, verifyErr := certificate.VerifyKeys(m.note, doc, d.cfg.Region)
		return verifyErr == nil, nil
	}
	return true, nil
}

// ledgerLacks reports whether a tree head is beyond this voter's ledger, or contradicts it. It returns false for a head
// whose hashes are pruned, and while the region, after a disaster recovery, waits for the others to readmit it.
func (d *LossDetector) ledgerLacks(head checkpoint.TreeHead) (bool, error) {
	return fsm.Query(d.cfg.State, func(v *fsm.View) (bool, error) {
		// By recovering the region, its operators have accepted the loss, and it signs nothing until it has new keys.
		if recovered, err := d.awaitsReadmission(v); err != nil || recovered {
			return false, err
		}

		switch err := v.Contains(head); {
		case errors.Is(err, merkle.ErrPruned):
			return false, nil // it is far behind the end of the ledger, and anybody can replay an old certificate
		case fsm.IsUnproven(err):
			return true, nil
		default:
			return false, err
		}
	})
}

// awaitsReadmission reports whether the region was recovered from one disk, and the other regions have not yet
// readmitted it with a federation document that lists its new keys.
func (d *LossDetector) awaitsReadmission(v *fsm.View) (bool, error) {
	if recovered, err := v.Documents().AwaitsReadmission(); err != nil || !recovered {
		return false, err
	}

	// After a restart, the state may be older than the node's federation document. If that no longer has the same
	// ledger for this region, the readmission has already happened.
	applied, err := v.Document()
	return err == nil && applied.SameLedger(d.cfg.Document(), d.cfg.Region), err
}

// confirmLoss decides why the ledger lacks the entries of a certificate: this voter is lagging, or the region has lost
// them. It catches up with the region, and declares a loss if they are still missing. It then updates the file that
// remembers a loss across restarts, and returns the delay until the next call.
func (d *LossDetector) confirmLoss() time.Duration {
	if missing := d.currentMissingCertificate(); missing != nil && !missing.lost {
		// A checkpoint is committed before it is signed. So after catching up, the ledger of a region that has lost
		// nothing contains every certificate.
		if err := d.cfg.CatchUp(d.ctx); err != nil {
			return confirmRetry
		}

		stillMissing, err := d.isStillMissing(missing)
		if err != nil {
			return confirmRetry
		}
		if stillMissing {
			d.declareLost(*missing)
		}
	}

	if err := d.persistLoss(); err != nil {
		d.cfg.Logger.Error("cannot record whether the region has lost entries; retrying", "error", err)
		return confirmRetry
	}
	if d.savedLoss != nil {
		return confirmRetry // poll, to remove the file once its certificate is no longer missing
	}
	return confirmIdleInterval
}

// declareLost records that the region has lost the entries that certificate m covers, logs that, and has m sent to the
// other voters, so that they stop too.
func (d *LossDetector) declareLost(m missingCertificate) {
	m.lost = true
	d.missingMu.Lock()
	d.missing.Store(&m)
	d.missingMu.Unlock()

	d.cfg.Logger.Error("this region must be recovered", "error", m.err())
	d.queryTask.RunWithin(0) // the queries now carry the certificate
}

// persistLoss writes the certificate that proves a confirmed loss of entries to a file, so that the voter stays blocked
// after a restart. It removes the file if there is no such loss, and does nothing if the file is up to date.
func (d *LossDetector) persistLoss() (err error) {
	lost := d.currentMissingCertificate()
	if lost != nil && !lost.lost {
		lost = nil // not confirmed: this voter may only be lagging
	}

	switch lost {
	case d.savedLoss:
	case nil:
		err = durable.RemoveIfExists(d.cfg.Path)
	default:
		err = durable.Replace(d.cfg.Path, lost.note)
	}

	if err == nil {
		d.savedLoss = lost
	}
	return err
}
