package audit

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/wire"
)

// Source is the node whose ledger is audited. [client.Client] implements it.
type Source interface {
	Federation(ctx context.Context) (*wire.Federation, error)
	DocumentText(ctx context.Context, digest string) ([]byte, error)
	Checkpoint(ctx context.Context) ([]byte, error)
	Certificates(ctx context.Context, after int64, limit int) (*wire.Certificates, error)
	Tile(ctx context.Context, t tlog.Tile, token string) ([]byte, error)
}

// Config configures an audit.
type Config struct {
	Source Source
	// Store holds the replayed entries. An audit resumes where the previous audit of the same ledger stopped.
	Store store.Store
	// Document is the federation document that the auditor trusts. If nil, the audit trusts the node's document and
	// proves only that the ledger is consistent.
	Document *federation.Document
	// Token is a reader token. It is not required if the region's entries are public.
	Token string
	// Analyzer replays tool call analyses. If nil, the leader's analyses are not verified.
	Analyzer Analyzer
	// Workers is the number of goroutines that may call Analyzer at the same time. 0 means 1.
	Workers int
	// Progress, if non-nil, is called with the number of replayed entries and the total.
	Progress func(done, total int64)
}

// Attested is a valid certificate.
type Attested struct {
	Checkpoint checkpoint.Checkpoint
	Cosigners  []string // cosigning regions, excluding the origin
}

// Report is the result of an audit, whether or not it succeeded.
type Report struct {
	Federation   string
	Region       string
	Entries      int64 // replayed entries, including those from earlier audits
	Resumed      int64 // entries replayed by earlier audits
	Certificates int64 // certificates that this audit checked
	// Calls is nil if there is no [Analyzer] or there are no new tool calls.
	Calls *Calls
	// MissingInputs counts the new calls whose input the source has lost. It is zero if there is no [Analyzer].
	MissingInputs MissingInputs
	// Attested is the latest valid certificate, or nil.
	Attested *Attested
	// Document is the active federation document after the last replayed entry, or nil.
	Document *federation.Document
}

// audit is the state of one [Run].
type audit struct {
	cfg         Config
	machine     *fsm.Machine
	originLine  string
	tree        tlog.Tree
	latestNote  []byte // latest certificate, as the node sent it
	checkedSize int64  // size of the last certificate that was checked
	documentErr error  // why fetchDocument failed

	unchecked []wire.Certificate // listed certificates that were not checked yet
	listedTo  int64              // size of the last certificate taken from the list
	hasMore   bool               // the node may have more certificates to list
	report    Report

	attachments *Attachments
	inputs      Inputs
}

// Run audits the ledger up to the latest certificate. The report shows the progress made, even on error. The error
// matches [ErrInvalid] if the ledger is invalid, or [wire.ErrNotFound] if it has no certificate yet.
func Run(ctx context.Context, cfg Config) (report Report, err error) {
	if cfg.Source == nil || cfg.Store == nil {
		return Report{}, errors.New("audit: Source and Store are required")
	}
	if cfg.Progress == nil {
		cfg.Progress = func(int64, int64) {}
	}

	a := &audit{cfg: cfg, hasMore: true, attachments: NewAttachments(cfg.Source, cfg.Token)}
	if err := a.open(ctx); err != nil {
		return a.report, err
	}
	defer func() { err = errors.Join(err, a.machine.Close()) }()

	err = a.replayLedger(ctx)
	a.report.Entries = a.machine.Size()
	a.report.Document = a.machine.ActiveDocument()
	if err != nil {
		return a.report, err
	}

	erasures, err := a.machine.Erasures(0)
	a.report.MissingInputs = a.inputs.Missing(erasures, nil)
	return a.report, err
}

// open asks the node for its region and latest checkpoint, and opens the state machine on the store, which may hold an
// earlier audit. If it succeeds, the caller must close a.machine.
func (a *audit) open(ctx context.Context) error {
	fed, err := a.cfg.Source.Federation(ctx)
	if err != nil {
		return err
	}
	if !federation.IsName(fed.Federation) || !federation.IsName(fed.Region) {
		return fmt.Errorf("audit: the node reports region %.70q of federation %.70q: "+
			"is this the address of a bizra node?", fed.Region, fed.Federation)
	}

	a.report.Federation = fed.Federation
	a.report.Region = fed.Region
	a.originLine = checkpoint.OriginLine(fed.Federation, fed.Region)
	if d := a.cfg.Document; d != nil {
		if _, known := d.Region(fed.Region); d.Name != fed.Federation || !known {
			return fmt.Errorf("audit: the node belongs to region %q of federation %q, "+
				"but the federation document is for %q, with regions %v",
				fed.Region, fed.Federation, d.Name, d.RegionNames())
		}
	}

	if err := a.fetchLatestCheckpoint(ctx); err != nil {
		return err
	}

	a.machine, err = fsm.Open(a.cfg.Store, fsm.Config{
		Region: fed.Region, Own: a.cfg.Document,
		Document: func(digest [32]byte) ([]byte, bool) { return a.fetchDocument(ctx, digest) },
	})
	if err != nil {
		return fmt.Errorf("audit: resume the previous audit in this directory: %w; "+
			"use a different directory to start over", err)
	}
	if err := a.resume(ctx); err != nil {
		return errors.Join(err, a.machine.Close())
	}
	return nil
}

// fetchLatestCheckpoint reads the checkpoint up to which the ledger is audited, and sets a.tree. It can verify the
// signatures only if the checkpoint names the auditor's document. Otherwise they are checked at the end.
func (a *audit) fetchLatestCheckpoint(ctx context.Context) (err error) {
	a.latestNote, err = a.cfg.Source.Checkpoint(ctx)
	if errors.Is(err, wire.ErrNotFound) {
		return fmt.Errorf("audit: the region has no certificate yet, so its ledger cannot be verified: %w", err)
	}
	if err != nil {
		return err
	}

	c, err := checkpoint.ParseUnverified(a.latestNote)
	if err != nil {
		return invalidf("node checkpoint: %w", err)
	}
	if originWithoutGeneration(c) != a.originLine {
		return invalidf("the checkpoint origin is %q, but the node belongs to %q", c.OriginLine, a.originLine)
	}
	if d := a.cfg.Document; d != nil && d.Digest() == c.DocumentDigest {
		if _, err := certificate.NewClient(d).Verify(a.latestNote); err != nil {
			return invalidf("latest certificate (%d entries): %w", c.Size, err)
		}
	}

	a.tree = tlog.Tree{N: c.Size, Hash: c.Root}
	return nil
}

// originWithoutGeneration returns a checkpoint's origin line without the region's generation, which the active document
// determines.
func originWithoutGeneration(c *checkpoint.Checkpoint) string {
	return checkpoint.OriginLine(c.Federation(), c.Region())
}

// resume checks that the node's ledger continues the one of an earlier audit.
func (a *audit) resume(ctx context.Context) error {
	size := a.machine.Size()
	a.report.Resumed = size
	if size == 0 {
		return nil
	}

	v, err := a.machine.View()
	if err != nil {
		return err
	}

	err = a.continueFrom(ctx, v, size)
	return errors.Join(err, v.Close())
}

// continueFrom checks that an earlier audit of size entries was of this region, and that the node's ledger extends it.
// The certificates that it has checked are then skipped.
func (a *audit) continueFrom(ctx context.Context, earlier *fsm.View, size int64) error {
	first, err := earlier.Entry(0)
	if err != nil {
		return err
	}
	if first.Region != a.report.Region || a.machine.ActiveDocument().Name != a.report.Federation {
		return fmt.Errorf("audit: this directory holds an audit of region %q of federation %q: use another directory",
			first.Region, a.machine.ActiveDocument().Name)
	}
	if size > a.tree.N {
		return invalidf("a previous audit replayed %d entries, but the node's latest certificate covers only %d: "+
			"this is a different ledger or an older copy", size, a.tree.N)
	}

	a.checkedSize, err = earlier.CertifiedSize()
	if err != nil {
		return err
	}
	a.listedTo = a.checkedSize

	// Without new entries, there is no extension to prove. The latest certificate is compared with the state later.
	if size == a.tree.N {
		return nil
	}
	return a.checkExtends(ctx, earlier, size)
}

// checkExtends checks that the node's ledger begins with the size entries that an earlier audit replayed into v.
func (a *audit) checkExtends(ctx context.Context, v *fsm.View, size int64) error {
	root, err := v.Ledger().Root(size)
	if err != nil {
		return err
	}
	return NewTiles(ctx, a.cfg.Source, "", a.tree).CheckExtends(tlog.Tree{N: size, Hash: root})
}

// fetchDocument returns the federation document with the given digest, for the state machine. That callback cannot
// return an error, so a failure is stored in a.documentErr.
func (a *audit) fetchDocument(ctx context.Context, digest [32]byte) ([]byte, bool) {
	if d := a.cfg.Document; d != nil && d.Digest() == digest {
		return d.Canonical(), true
	}

	text, err := a.cfg.Source.DocumentText(ctx, hex.EncodeToString(digest[:]))
	if err != nil {
		a.documentErr = err
		return nil, false
	}
	if federation.DigestOf(text) != digest {
		a.documentErr = invalidf("the node returned the wrong content for federation document %x", digest)
		return nil, false
	}
	return text, true
}

// replayLedger replays the ledger from one certificate to the next, and checks each certificate against the result.
// Finally, it checks that the auditor's document leads to the latest one.
func (a *audit) replayLedger(ctx context.Context) error {
	if a.checkedSize == a.tree.N {
		return a.recheckLatest()
	}

	bundles, stop := readAhead(ctx, a.cfg.Source, a.cfg.Token, a.tree, a.machine.Size())
	defer stop()

	var remaining bundle
	for a.checkedSize < a.tree.N {
		note, size, err := a.nextCertificate(ctx)
		if err != nil {
			return err
		}

		if err := a.replayTo(ctx, size, &remaining, bundles); err != nil {
			return err
		}
		if err := a.checkCertificate(note, size); err != nil {
			return err
		}
	}

	return a.checkTrustChain()
}

// replayTo applies entries from bundles until the ledger has size entries. remaining holds those that were read but not
// applied yet, and carries them over to the next call.
func (a *audit) replayTo(ctx context.Context, size int64, remaining *bundle, bundles <-chan bundle) error {
	for a.machine.Size() < size {
		if ctx.Err() != nil {
			// The next audit reads the remaining entries again.
			return fmt.Errorf("audit: interrupted: %w", context.Cause(ctx))
		}
		if len(remaining.entries) == 0 {
			*remaining = <-bundles
			if remaining.err != nil {
				return remaining.err
			}
			continue
		}

		if err := a.replayEntries(ctx, remaining, size); err != nil {
			return err
		}
		a.cfg.Progress(a.machine.Size(), a.tree.N)
	}
	return nil
}

// replayEntries applies a bundle's first entries, without going past the given ledger size, and removes them from the
// bundle. The error matches [ErrInvalid] only if the ledger is at fault, and not the store or the network.
func (a *audit) replayEntries(ctx context.Context, b *bundle, size int64) error {
	count := min(int64(len(b.entries)), size-a.machine.Size())
	n, err := a.replayAnalyses(ctx, b.parsed[:count])
	if err != nil {
		return err
	}

	err = a.machine.ApplyParsed(b.parsed[:n], b.entries[:n])
	switch {
	case err == nil:
		b.entries = b.entries[n:]
		b.parsed = b.parsed[n:]
		return nil
	case errors.Is(err, documents.ErrUntrusted) && a.documentErr != nil:
		return fmt.Errorf("audit: fetch the federation document referenced by an entry: %w", a.documentErr)
	case errors.Is(err, fsm.ErrDiverged), errors.Is(err, documents.ErrUntrusted):
		return invalidf("an entry differs on replay: %w", err)
	case errors.Is(err, fsm.ErrStop):
		return fmt.Errorf("audit: replay from entry %d: %w", a.machine.Size(), err)
	}

	// Either the store failed, or the entry is invalid. An empty batch fails only in the first case.
	if storeErr := a.machine.ApplyParsed(nil, nil); storeErr != nil {
		return fmt.Errorf("audit: replay from entry %d: %w", a.machine.Size(), storeErr)
	}
	return invalidf("replay failed: %w", err)
}

// nextCertificate returns the next certificate to check and the ledger size that it covers. It pages through the node's
// list in ascending order of size, and ends with a.latestNote.
func (a *audit) nextCertificate(ctx context.Context) (note []byte, size int64, err error) {
	for {
		for len(a.unchecked) > 0 {
			c := a.unchecked[0]
			a.unchecked = a.unchecked[1:]
			if c.Size <= a.listedTo {
				return nil, 0, invalidf("certificates are out of order: size %d is listed after size %d",
					c.Size, a.listedTo)
			}

			a.listedTo = c.Size

			// The audit ends at the checkpoint that it read at the start, so ignore the rest of the list.
			if c.Size >= a.tree.N {
				a.unchecked = nil
				a.hasMore = false
				break
			}

			// An earlier audit may have gone past this certificate, if the node did not show it then.
			if c.Size >= a.machine.Size() {
				return []byte(c.Note), c.Size, nil
			}
		}

		if !a.hasMore {
			return a.latestNote, a.tree.N, nil
		}

		page, err := a.cfg.Source.Certificates(ctx, a.listedTo, wire.CertificatesMax)
		if err != nil {
			return nil, 0, err
		}

		a.unchecked = page.Certificates
		a.hasMore = page.Next != nil && len(page.Certificates) > 0
	}
}

// checkCertificate verifies a certificate, compares it with the state after size entries, and records it in the state
// machine. It uses the ledger's own active document, which only shows that the history is consistent:
// [audit.checkTrustChain] decides whether to trust it.
func (a *audit) checkCertificate(note []byte, size int64) error {
	verified, err := certificate.NewClient(a.machine.ActiveDocument()).Verify(note)
	if err != nil {
		return invalidf("certificate for %d entries: %w", size, err)
	}

	claimed := verified.Checkpoint()
	if originWithoutGeneration(&claimed) != a.originLine || claimed.Size != size {
		return invalidf("certificate for %d entries: "+
			"it covers %d entries of %q, but the node listed it under %q",
			size, claimed.Size, claimed.OriginLine, a.originLine)
	}

	v, err := a.machine.View()
	if err != nil {
		return err
	}

	number := v.CheckpointCount()
	if err := v.Close(); err != nil {
		return err
	}

	// ApplyCheckpoint fails with ErrDiverged if the checkpoint differs from the replayed state.
	err = a.machine.ApplyCheckpoint(&entry.UnsignedCheckpoint{
		Number:         number,
		OriginLine:     claimed.OriginLine,
		Size:           claimed.Size,
		Root:           claimed.Root,
		State:          claimed.State,
		TimeMillis:     claimed.TimeMillis,
		Document:       claimed.Document,
		DocumentDigest: claimed.DocumentDigest,
	})
	if errors.Is(err, fsm.ErrDiverged) {
		return invalidf("certificate for %d entries does not match the entries: %w", size, err)
	}
	if err != nil {
		return fmt.Errorf("audit: checkpoint %d entries: %w", size, err)
	}

	res, err := a.machine.ApplyCertificate(verified.Note())
	if err == nil && !res.Accepted() {
		err = fmt.Errorf("rejected: %s", res.Refusal)
	}
	if err != nil {
		return fmt.Errorf("audit: record certificate for %d entries: %w", size, err)
	}

	a.checkedSize = size
	a.report.Certificates++
	a.report.Attested = &Attested{Checkpoint: claimed, Cosigners: verified.Cosigners()}
	return nil
}

// recheckLatest is for a ledger without new entries. It verifies the node's latest certificate, and checks that its
// checkpoint equals the one that the earlier audit ended with.
func (a *audit) recheckLatest() error {
	verified, err := certificate.NewClient(a.machine.ActiveDocument()).Verify(a.latestNote)
	if err != nil {
		return invalidf("latest certificate (%d entries): %w", a.tree.N, err)
	}

	v, err := a.machine.View()
	if err != nil {
		return err
	}

	unsigned, err := v.CheckpointAt(v.CheckpointCount() - 1)
	if err := errors.Join(err, v.Close()); err != nil {
		return err
	}

	c := verified.Checkpoint()
	if string(unsigned.Body()) != string(c.Body()) {
		return invalidf("a previous audit found attested checkpoint %q, but the node now has %q: "+
			"the region has two conflicting certificates", unsigned.Body(), c.Body())
	}

	a.report.Certificates++
	a.report.Attested = &Attested{Checkpoint: c, Cosigners: verified.Cosigners()}
	a.cfg.Progress(a.tree.N, a.tree.N)
	return a.checkTrustChain()
}

// checkTrustChain returns an error unless a light client can follow the ledger's documents from [Config.Document] to
// the latest certificate. Without a trusted document, it checks nothing.
func (a *audit) checkTrustChain() error {
	d := a.cfg.Document
	if d == nil {
		return nil
	}
	if a.machine.ActiveDocument().Version < d.Version {
		return invalidf("the ledger's active federation document is version %d, "+
			"but yours is version %d: use the active version, or an up-to-date node",
			a.machine.ActiveDocument().Version, d.Version)
	}

	light := certificate.NewClient(d)
	err := fsm.WithView(a.machine, func(v *fsm.View) error { return light.FollowLedger(v.Documents()) })
	if errors.Is(err, certificate.ErrAdoption) {
		return invalidf("%w", err)
	}
	if err != nil {
		return err
	}

	if _, err := light.Verify(a.latestNote); err != nil {
		return invalidf("latest certificate (%d entries): %w", a.tree.N, err)
	}
	return nil
}
