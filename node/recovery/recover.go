package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libp2p/go-libp2p/core/host"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/documents"
	"github.com/bizra/bizra/fsm/registry"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/internal/closers"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/setup"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/storage/backup"
)

// A recovery has these steps. Each is atomic or can be repeated, so after a crash the same command continues.
//
//  1. An empty directory becomes the data directory of a read replica, with the ledger of a backup.
//  2. A working copy of the state gets the certified entries of other regions, and those of its own Raft log. If the
//     state is damaged, the copy is rebuilt first; see [rebuild]. The operator sees the [Report].
//  3. The region's next keys are created, unless an earlier attempt has done that.
//  4. The copy gets the entry region.recover, and replaces the state. From here on, the region is recovered.
//  5. In a federation, the readmission request is saved for the node to send.

// Config says which data directory the region continues with.
type Config struct {
	DataDir string
	// Backup has attachments for the survivor, and the ledger if DataDir has none or a damaged one. It may be "".
	Backup backup.Dir
	// Trusted is the latest federation document that the operator has. It may be nil.
	Trusted *federation.Document

	// Operator is an operator's key or the recovery key. If the region needs several operators, the others are in
	// Cosigners. It is nil for a workstation's own region, whose operator key may not exist. That region is only
	// repaired, and keeps its generation, because nobody else holds its ledger.
	Operator  pci.Signer
	Cosigners []pci.Signer

	// Join has multiaddrs with /p2p/ID of further nodes, of this region or of others. Those in the data directory's
	// address book are always asked.
	Join []string
	// Wait limits the wait for other regions and their operators. With 0, each is asked once.
	Wait time.Duration

	// The following fields may be nil.
	Notef    func(format string, args ...any) // receives sentences for the operator
	Progress fsm.Progress
	Log      *slog.Logger
	// Env provides the network, the clock and the working copy's store. Only the simulator sets it.
	Env Env

	afterStep func(name string) // lets tests see the data directory as a crash would leave it
}

func (c Config) withDefaults() Config {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Env = cmp.Or[Env](c.Env, osEnv{})
	if c.Notef == nil {
		c.Notef = func(string, ...any) {}
	}
	if c.Progress == nil {
		c.Progress = func(string, int64, int64) {}
	}
	if c.afterStep == nil {
		c.afterStep = func(string) {}
	}
	return c
}

// Recovery begins a new generation of a region that has lost most of its disks, or that needs new keys because there is
// evidence against it. It uses the data directory of a voter, or of a read replica if no voter is left. Before
// [Recovery.Commit], nothing is deleted or changed in the data directory's ledger, in its snapshots or in the backup.
type Recovery struct {
	cfg     Config
	dataDir *datadir.DataDir
	raft    *region.Recovery
	closers closers.List
	host    host.Host // while the region's nodes are asked

	stateDir string   // the survivor's store
	rebuild  *rebuild // nil unless that is damaged, or its unflushed entries were replayed

	// The working copy; both are nil while it is closed.
	store   store.Store
	machine *fsm.Machine

	stale       bool             // the disk is rejected or damaged, or lacks attested entries that it knows of
	askedVoters []registry.Voter // of the working copy, when the region's nodes were last asked
	// kept counts the entries that are certainly committed; the rest of Raft's log may have been overwritten.
	kept int64

	Report Report
}

// Report says what the region will continue with, and which nodes were asked.
type Report struct {
	Federation string `json:"federation"`
	Region     string `json:"region"`
	Regions    int    `json:"regions"` // in the federation
	Survivor   string `json:"survivor"`
	// Resumed is true if an earlier run has recovered the region. Only the readmission request is then signed again.
	Resumed     bool `json:"resumed,omitempty"`
	ReadReplica bool `json:"read_replica,omitempty"` // the survivor was no voter, so it has no attachments
	// Intact is true if the survivor is the region's only voter, and nothing shows that it needs a recovery.
	Intact bool `json:"intact,omitempty"`
	// Complete is true if the survivor is the region's only voter, and nothing shows that it lacks an entry.
	Complete bool `json:"complete,omitempty"`

	// Generation is the next generation. It is 0 if the other regions must approve the region's new keys first, and on
	// a workstation.
	Generation int64 `json:"generation,omitempty"`
	// LostDocument is the version of the trusted federation document, if the ledger ends before it.
	LostDocument int64 `json:"lost_document,omitempty"`
	// NoSnapshot is true if [ErrNoSnapshot] applies.
	NoSnapshot bool `json:"no_snapshot,omitempty"`
	// LostCertificate is the size of the certificate that has stopped this voter, if the ledger still lacks it.
	LostCertificate int64 `json:"lost_certificate,omitempty"`

	// LogDamage says how the survivor's Raft store is damaged, if it is.
	LogDamage string `json:"log_damage,omitempty"`
	// UnreadLogEntries counts the Raft entries that are known to be lost to that damage. Each may have many proofs.
	UnreadLogEntries uint64 `json:"unread_log_entries,omitempty"`
	// AttachmentDamage says which of the survivor's attachment files is damaged, if one is.
	AttachmentDamage string `json:"attachment_damage,omitempty"`
	// StateDamage says how the survivor's state is damaged, if it is. The state is then rebuilt.
	StateDamage string `json:"state_damage,omitempty"`
	// Loss names the entries that are lost to that damage, if any are.
	Loss *Loss `json:"loss,omitempty"`
	// Replaced names the damaged ones among the survivor's node key, identity, federation document and voter sets. On
	// a workstation, it also names the region's keys that are restored from their copies.
	Replaced []string `json:"replaced,omitempty"`
	// LostRegionKeys is true if the survivor's copy of a region key is damaged or missing.
	LostRegionKeys bool `json:"lost_region_keys,omitempty"`
	// DamagedFiles is the directory in which [Recovery.Commit] has kept the files that it replaced because of damage.
	DamagedFiles string `json:"damaged_files,omitempty"`
	// KeptTexts has the paths of the attachments that repairs could not recover. No erasure reaches them.
	KeptTexts []string `json:"kept_texts,omitempty"`

	// BackupErasures counts the attested erasures after the backup. [Recovery.Commit] applies them to it.
	BackupErasures int `json:"backup_erasures,omitempty"`
	// Erased counts the attachments that it has erased there.
	Erased int `json:"erased,omitempty"`
	// EraseError says why the backup keeps erased attachments. The recovered node does not get them.
	EraseError string `json:"erase_error,omitempty"`

	Own       int64        `json:"own_entries"`
	Entries   int64        `json:"entries"`     // including those from the Raft log and other regions
	First     int64        `json:"first_entry"` // earlier ones are only in the backup
	Root      string       `json:"root"`
	LogTime   string       `json:"log_time"`   // of the last entry
	ClockTime string       `json:"clock_time"` // the same by the region's clock
	Nodes     []NodeReport `json:"nodes"`
	Mirrors   FetchReport  `json:"mirrors"`

	// Readmission is the next federation document as this region expects it. [Recovery.Commit] sets it, unless the
	// region is alone.
	Readmission *federation.Document `json:"-"`
}

// Loss is the end of the survivor's ledger, from a damaged entry that no other source has.
type Loss struct {
	First int64 `json:"first_entry"`
	// Entries is a lower bound, because the damage or a crash may have cut the end of the survivor's files.
	Entries int64 `json:"entries"`
	// Erasures has a command that repeats each erasure among them, as far as they can still be read.
	Erasures []string `json:"erasures,omitempty"`

	erasures []entry.Erasure // the recovered node does not get the attachments that these cover
}

// Open restores the backup if the data directory has no ledger, adds the entries that it lacks to a copy of the state,
// and creates the report. Callers can test for [ErrMajorityAlive].
func Open(ctx context.Context, cfg Config) (r *Recovery, err error) {
	cfg = cfg.withDefaults()
	if err := restoreIfEmpty(ctx, cfg); err != nil {
		return nil, err
	}

	// Only the ledger shows damage that has left the federation document well-formed.
	if r, err = openSurvivor(ctx, cfg, false); errors.Is(err, documents.ErrUnrelated) {
		return openSurvivor(ctx, cfg, true)
	}
	return r, err
}

func openSurvivor(ctx context.Context, cfg Config, isDocumentUnrelated bool) (*Recovery, error) {
	dataDir, damaged, err := datadir.LockDamaged(cfg.DataDir, isDocumentUnrelated)
	if err != nil {
		return nil, err
	}

	r := &Recovery{cfg: cfg, dataDir: dataDir, closers: closers.List{dataDir.Unlock}}
	r.Report.Replaced = damaged
	if _, err := discover.ReadChanges(dataDir.Path(datadir.FileVoters)); errors.Is(err, discover.ErrDamaged) {
		r.Report.Replaced = append(r.Report.Replaced, datadir.FileVoters)
	}

	if err := r.prepareWorkingCopy(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("recover the region: %w", err), r.Close())
	}

	cfg.afterStep("collected")
	return r, nil
}

// restoreIfEmpty gives a data directory the ledger of the backup, unless it has one. It creates the data directory if
// necessary.
func restoreIfEmpty(ctx context.Context, cfg Config) error {
	dataDir, err := datadir.Open(cfg.DataDir)
	isNew := errors.Is(err, datadir.ErrNotDataDir)
	if !isNew && (err != nil || hasLedger(dataDir)) {
		return nil //nolint:nilerr // datadir.LockDamaged reports what it cannot repair
	}
	if cfg.Backup == "" {
		return fmt.Errorf("%s has no ledger: specify the data directory of a surviving node, or add --backup",
			cfg.DataDir)
	}

	if isNew {
		if err := createDataDir(ctx, cfg); err != nil {
			return err
		}
		cfg.afterStep("created")
	}

	var trusted []*federation.Document
	if cfg.Trusted != nil {
		trusted = append(trusted, cfg.Trusted)
	}
	if err := restoreAndReport(ctx, cfg, trusted); err != nil {
		return err
	}

	cfg.afterStep("restored")
	return nil
}

// restoreAndReport names damaged files only at the end. Until then, they look the same as a backup of another ledger.
func restoreAndReport(ctx context.Context, cfg Config, trusted []*federation.Document) error {
	var damage []error
	options := RestoreOptions{
		Progress: func(done, total int64) { cfg.Progress("restoring", done, total) },
		Damaged:  func(err error) { damage = append(damage, err) },
	}
	_, err := RestoreOrSalvage(ctx, cfg.DataDir, cfg.Backup, options, trusted...)

	for _, found := range damage {
		if err == nil || found.Error() != err.Error() {
			cfg.Notef("%v", found)
		}
	}
	if err == nil && len(damage) > 0 {
		cfg.Notef("The ledger was restored without the damaged files.")
	}
	if isDamage(err) && !isOutdated(ctx, cfg.Backup, trusted) {
		return fmt.Errorf("%w. %s", err, damageAdvice)
	}
	return err
}

func hasLedger(dataDir *datadir.DataDir) bool {
	_, err := os.Stat(dataDir.Path(datadir.DirFollow))
	return dataDir.Votes() || !errors.Is(err, fs.ErrNotExist)
}

func createDataDir(ctx context.Context, cfg Config) (err error) {
	doc := cfg.Trusted
	if doc == nil {
		cfg.Notef("WARNING: without a login or --federation, the recovery trusts the federation document in the " +
			"backup, so it cannot detect a forged backup.")
		if doc, err = cfg.Backup.Document(ctx); err != nil {
			return err
		}
	}
	return setup.NewReadReplica(doc, cfg.Operator.Public(), cfg.DataDir)
}

// prepareWorkingCopy makes the working copy, and brings it to the last entry that can be found.
func (r *Recovery) prepareWorkingCopy(ctx context.Context) error {
	if r.dataDir.Document == nil && !r.dataDir.Votes() {
		return fmt.Errorf("%s has no ledger: its node never connected to the region", r.dataDir.Dir)
	}
	if err := r.copyState(ctx); err != nil {
		return err
	}

	// Only an entry that a majority has is committed, so the log of one voter among several has the lowest precedence.
	if r.raft.Alone || r.cfg.Operator == nil {
		if err := r.replayLog(); err != nil {
			return err
		}
	}
	if err := r.assessDisk(); err != nil {
		return err
	}

	if r.cfg.Operator == nil {
		return errors.Join(r.checkWorkstation(ctx), r.checkSurvivor(), r.updateReport())
	}

	if !r.Report.Resumed {
		if err := r.collectEntries(ctx); err != nil {
			return err
		}
	}
	return errors.Join(r.checkSurvivor(), r.checkEntryTimes(), r.checkSigners(), r.updateReport())
}

// checkWorkstation refuses to repair a region without an operator if any other node could hold its ledger, or if it
// has lost entries.
func (r *Recovery) checkWorkstation(ctx context.Context) error {
	standing, err := r.readSurvivorState()
	if err != nil {
		return err
	}
	if len(r.machine.ActiveDocument().Regions) > 1 || len(standing.voters) > 1 ||
		(standing.self == nil && !r.hasNewNodeKey(standing)) {
		return errors.New("this is not a workstation's own region: specify --operator-key")
	}

	damagedKeys, isRestorable := r.dataDir.FindRestorableKeys(r.machine.ActiveDocument())
	if r.hasNewNodeKey(standing) || (r.Report.LostRegionKeys && !isRestorable) {
		return fmt.Errorf("a key in %s is damaged and has no intact copy, and only an operator can sign for a new "+
			"one. Nothing was changed. If you have set a passphrase, add `--operator-key %s`. Otherwise, restore the "+
			"file from your own backup. As a last resort, move that directory elsewhere and keep it, and run "+
			"`bizra up` to create a new region, which has none of your proofs and memories",
			r.dataDir.Dir, format.Shell(filepath.Join(r.dataDir.Dir, "..", "approver.key")))
	}
	r.Report.Replaced = append(r.Report.Replaced, damagedKeys...)

	r.Report.Resumed = false
	r.Report.Intact = r.canStart(standing)
	if err := errors.Join(r.checkLoss(), r.checkBackup(ctx)); err != nil {
		return err
	}

	// The same keys would sign other entries at the indexes of the lost ones.
	if r.Report.Loss != nil || r.Report.UnreadLogEntries > 0 {
		return fmt.Errorf("the damage may have destroyed entries from %d on, so this region cannot continue. "+
			"Nothing was changed. If you have a later backup, specify it with --backup. Otherwise, move %s elsewhere "+
			"and keep it, because it has your records, and run `bizra up` to create a new region",
			r.machine.Size(), r.dataDir.Dir)
	}
	return nil
}

func (r *Recovery) checkLoss() error {
	if r.rebuild == nil {
		return nil
	}
	return r.rebuild.reportLoss()
}

// copyState opens the survivor's Raft store and the working copy.
func (r *Recovery) copyState(ctx context.Context) (err error) {
	// Opening a damaged store for writing could change it, so the state is copied only after it was checked.
	locate := func(from, _ string) error {
		r.stateDir = from
		return nil
	}

	id := raft.ServerID(p2p.PeerID(r.dataDir.NodeKey.Public()).String())
	if r.dataDir.Votes() {
		r.raft, err = region.OpenRecovery(r.dataDir.Dir, id, locate, r.cfg.Log)
	} else {
		followed := r.dataDir.Path(datadir.DirFollow)
		r.raft, err = region.OpenReadReplicaRecovery(r.dataDir.Dir, followed, id, locate, r.cfg.Log)
	}
	if err != nil {
		return err
	}
	r.closers.Add(r.raft.Close)
	r.closers.Add(r.closeCopy)

	if err = r.checkSurvivorStore(ctx); isStoreDamage(err) {
		if r.dataDir.Document == nil {
			return fmt.Errorf("both %s and the ledger are damaged (%w). Nothing was changed: restore that file from "+
				"a copy, and run this command again", r.dataDir.Path(datadir.FileDocument), err)
		}
		r.Report.StateDamage, _, _ = strings.Cut(err.Error(), "\n") // closing the store repeats the error
		r.rebuild = &rebuild{Recovery: r, damage: err}
		err = r.rebuild.rebuildState(ctx)
	} else if err == nil {
		err = r.copyIntactState(ctx)
	}
	if err != nil {
		return err
	}

	r.Report.Own = r.machine.Size()
	return nil
}

func (r *Recovery) copyIntactState(ctx context.Context) error {
	if err := r.copyStore(r.stateDir, r.raft.Dir); err != nil {
		return err
	}
	if r.raft.Damage != nil {
		return r.replayUnflushed(ctx)
	}
	return r.openCopy(nil)
}

func (r *Recovery) copyStore(from, to string) error {
	st, err := r.cfg.Env.OpenStore(from, pebblestore.Options{Series: fsm.Series()})
	if err != nil {
		return err
	}
	return errors.Join(st.Checkpoint(to), st.Close())
}

func (r *Recovery) stateConfig() fsm.Config {
	return fsm.Config{Region: r.dataDir.Identity.Region, Own: r.dataDir.Document}
}

// openCopy opens the working copy. findDocument is [fsm.Config.Document], and may be nil.
func (r *Recovery) openCopy(findDocument func(digest [32]byte) ([]byte, bool)) error {
	st, err := r.cfg.Env.OpenStore(r.raft.Dir, pebblestore.Options{Series: fsm.Series(), Logger: r.cfg.Log})
	if err != nil {
		return err
	}

	cfg := r.stateConfig()
	cfg.Document = findDocument
	r.store = st
	r.machine, err = fsm.Open(st, cfg)
	return err
}

// closeCopy makes the working copy durable, and closes what is open of it.
func (r *Recovery) closeCopy() (err error) {
	if r.machine != nil {
		err = r.machine.Close()
	}
	if r.store != nil {
		err = errors.Join(err, r.store.Sync(), r.store.Close())
	}

	r.machine = nil
	r.store = nil
	return err
}

func (r *Recovery) replayLog() error {
	err := r.raft.Replay(&fsm.Stored{Machine: r.machine, Store: r.store})
	if r.raft.Damage != nil {
		r.Report.LogDamage = r.raft.Damage.Error()
		r.Report.UnreadLogEntries = r.raft.Unread
	}
	if r.raft.AttachmentDamage != nil {
		r.Report.AttachmentDamage = r.raft.AttachmentDamage.Error()
	}
	return err
}

// assessDisk finds out whether the disk is stale, and whether an earlier run has recovered the region on it.
func (r *Recovery) assessDisk() error {
	if r.machine.Size() == 0 {
		return fmt.Errorf("%s has no ledger to recover from", r.dataDir.Dir)
	}

	r.dataDir.Document = cmp.Or(r.dataDir.Document, r.machine.ActiveDocument())
	if r.dataDir.Votes() && !r.dataDir.RequestsReadmission() {
		_, err := r.dataDir.RegionKeys(r.dataDir.Document)
		r.Report.LostRegionKeys = datadir.IsDamaged(err) || errors.Is(err, fs.ErrNotExist)
	}

	_, statErr := os.Stat(r.dataDir.Path(datadir.FileLost))
	hasLostEntries := statErr == nil
	isDamaged := r.raft.Damage != nil || r.raft.AttachmentDamage != nil || r.rebuild != nil
	lacksFiles := len(r.Report.Replaced) > 0 || (r.Report.LostRegionKeys && r.raft.Alone) // other voters have the keys
	r.stale = datadir.Rejection(r.dataDir.Dir) != nil || hasLostEntries || isDamaged || lacksFiles

	return fsm.WithView(r.machine, func(v *fsm.View) error {
		recovered, err1 := v.Documents().Recovery()
		needsKeys, err2 := v.Documents().NeedsKeys()
		if err := errors.Join(err1, err2); err != nil {
			return err
		}

		// A region that has restarted alone has nobody to readmit it, and gets its keys from another recovery.
		awaitsOthers := recovered.NeedsReadmission && len(r.machine.ActiveDocument().Regions) > 1

		// Evidence that is not settled by a pending readmission is newer than the last recovery.
		unfinished := awaitsOthers || (recovered.OperatorsOnly && !needsKeys)

		r.Report.Resumed = r.raft.Alone && unfinished && !r.stale
		return nil
	})
}

// collectEntries adds the certified entries of other regions, and the rest of Raft's log.
func (r *Recovery) collectEntries(ctx context.Context) (err error) {
	if r.host, err = r.cfg.Env.NewHost(p2p.Config{Key: r.dataDir.NodeKey}); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.host.Close()) }()

	own := r.machine.Size()
	if err := r.queryNodesIfVotersChanged(ctx); err != nil {
		return err
	}
	if err := r.collectFromMirrors(ctx); err != nil {
		return err
	}

	// The mirrors' entries may name voters that nobody has asked yet.
	if err := r.queryNodesIfVotersChanged(ctx); err != nil {
		return err
	}

	r.kept = r.machine.Size()
	if !r.raft.Alone {
		if err := r.replayLog(); err != nil {
			return err
		}
	}

	// So may the log.
	if err := r.queryNodesIfVotersChanged(ctx); err != nil {
		return err
	}

	standing, err := r.readSurvivorState()
	if err != nil {
		return err
	}
	isOlderCopy := r.kept > own || r.Report.Mirrors.Attested > own || r.Report.Mirrors.Forked
	r.Report.Intact = r.raft.Alone && r.canStart(standing) && !isOlderCopy

	if err := errors.Join(r.checkLoss(), r.checkBackup(ctx), r.checkTrusted(), r.checkLostCertificate()); err != nil {
		return err
	}

	r.Report.NoSnapshot, err = lacksSnapshot(r.dataDir, r.machine)
	return err
}

// checkLostCertificate reports the attested entries that this voter knows of, and that nobody has served. Otherwise
// regions that are unreachable or silent would make a certain loss look like a possible one.
func (r *Recovery) checkLostCertificate() error {
	note, err := os.ReadFile(r.dataDir.Path(datadir.FileLost))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	// The voter has verified it before it wrote the file.
	point, err := checkpoint.ParseUnverified(note)
	if err != nil {
		r.cfg.Notef("WARNING: %s is damaged, so it cannot show what was lost.", r.dataDir.Path(datadir.FileLost))
		return nil //nolint:nilerr // the mirrors have the same certificate
	}

	err = fsm.WithView(r.machine, func(v *fsm.View) error { return v.Contains(checkpoint.HeadOf(point)) })
	switch {
	case errors.Is(err, merkle.ErrPruned):
		return nil
	case fsm.IsUnproven(err):
		r.Report.LostCertificate = point.Size
		return nil
	default:
		return err
	}
}

func (r *Recovery) collectFromMirrors(ctx context.Context) (err error) {
	if err := r.closeCopy(); err != nil {
		return err
	}

	r.Report.Mirrors, err = FetchAttested(ctx, FetchConfig{
		DataDir:  r.dataDir,
		StoreDir: r.raft.Dir,
		Operator: r.cfg.Operator,
		Join:     r.cfg.Join,
		Wait:     r.cfg.Wait,
		Notef:    r.cfg.Notef,
		Progress: func(done, total int64) { r.cfg.Progress("fetching", done, total) },
		Log:      r.cfg.Log,
		Env:      r.cfg.Env,
	})
	if err != nil {
		return err
	}
	return r.openCopy(nil)
}

// checkBackup refuses a backup of another ledger, or with entries that the region would lose. It reports what
// [Recovery.Commit] would erase there.
func (r *Recovery) checkBackup(ctx context.Context) error {
	if r.cfg.Backup == "" {
		return nil
	}

	note, err := r.cfg.Backup.Checkpoint(ctx)
	if err != nil {
		return err
	}
	latest, err := checkpoint.ParseUnverified(note)
	if err != nil {
		return fmt.Errorf("backup checkpoint: %w", err)
	}

	if latest.Federation() != r.machine.ActiveDocument().Name || latest.Region() != r.dataDir.Identity.Region {
		return fmt.Errorf("the backup does not belong to the ledger in %s, but to %s: omit --backup", r.dataDir.Dir,
			latest.OriginLine)
	}

	const advice = "to recover from the backup, pass an empty directory as --data-dir"
	if size := r.machine.Size(); latest.Size > size {
		return fmt.Errorf("the backup has %d entries, but %s has only %d: %s", latest.Size, r.dataDir.Dir, size, advice)
	}

	err = fsm.WithView(r.machine, func(v *fsm.View) error { return v.Contains(checkpoint.HeadOf(latest)) })

	// A backup that ends among pruned hashes cannot be compared. Each of its attachments still has to match its digest.
	if err != nil && !errors.Is(err, merkle.ErrPruned) {
		return fmt.Errorf("the backup does not belong to the ledger in %s (%w): omit --backup; or, %s", r.dataDir.Dir,
			err, advice)
	}

	if err := r.warnOfDamagedBackup(latest.Size); err != nil {
		return err
	}

	erasures, err := r.cfg.Backup.ErasuresAfter(ctx, r.machine)
	if errors.Is(err, backup.ErrUnproven) {
		r.Report.EraseError = err.Error()
		return nil
	}
	r.Report.BackupErasures = len(erasures)
	return err
}

// warnOfDamagedBackup names the damaged attachment files of a backup with size entries. This is the operator's last
// chance to fetch another copy, because [Recovery.Commit] records what is missing as lost, and audits then pass.
func (r *Recovery) warnOfDamagedBackup(size int64) error {
	erasures, err := r.machine.Erasures(0)
	if err != nil {
		return err
	}

	for _, fault := range r.cfg.Backup.FindAttachmentDamage(size, erasures) {
		r.cfg.Notef("WARNING: %v. Damaged attachments that only this backup has will be LOST. If you have another "+
			"copy of the file, restore it first.", fault)
	}
	return nil
}

// checkTrusted refuses a ledger that contradicts the operator's document, and reports one that ends before it.
func (r *Recovery) checkTrusted() error {
	trusted := r.cfg.Trusted
	if trusted == nil {
		return nil
	}

	active := r.machine.ActiveDocument()
	err := trusted.CheckRelated(active, r.dataDir.Identity.Region)
	if err == nil && trusted.Version > active.Version {
		r.Report.LostDocument = trusted.Version
		return nil
	}

	if err == nil {
		err = fsm.WithView(r.machine, func(v *fsm.View) error {
			_, err := v.Documents().Text(trusted.Digest())
			return err
		})
	}
	if err != nil {
		return fmt.Errorf("the ledger in %s does not contain the federation document from your login or "+
			"--federation: %w",
			r.dataDir.Dir, err)
	}
	return nil
}

// checkSigners refuses keys that cannot recover the region, before the operator is asked and keys are created.
func (r *Recovery) checkSigners() error {
	keys := []federation.Key{r.cfg.Operator.Public()}
	for _, cosigner := range r.cfg.Cosigners {
		keys = append(keys, cosigner.Public())
	}

	doc := r.machine.ActiveDocument()
	own, err := r.dataDir.Region(doc)
	if err != nil {
		return err
	}

	if !own.IsOperator(keys[0]) && !own.IsRecoveryKey(keys[0]) {
		return fmt.Errorf("key %v is not an operator of region %s in version %d of the federation document: "+
			"pass an operator's key or the recovery key as --operator-key", keys[0], own.Name, doc.Version)
	}
	if err := own.CheckSigners(keys); err != nil {
		return fmt.Errorf("%w. Specify their keys with --cosigner, or use the recovery key", err)
	}
	return nil
}

func (r *Recovery) updateReport() error {
	doc := r.machine.ActiveDocument()
	report := &r.Report
	report.Federation = doc.Name
	report.Region = r.dataDir.Identity.Region
	report.Regions = len(doc.Regions)
	report.Entries = r.machine.Size()

	isDamagedAtEnd := report.Loss != nil || report.UnreadLogEntries > 0
	isOlderCopy := report.Mirrors.Attested > report.Mirrors.EntriesBefore || report.Mirrors.Forked ||
		report.LostCertificate > 0 || report.LostDocument > 0
	report.Complete = r.dataDir.Votes() && r.raft.Alone && !isDamagedAtEnd && !isOlderCopy

	if len(doc.Regions) == 1 && r.cfg.Operator != nil {
		report.Generation = doc.Version + 1
		if report.Resumed {
			report.Generation = doc.Regions[0].Generation
		}
	}

	return fsm.WithView(r.machine, func(v *fsm.View) error {
		root, err1 := v.Ledger().Root(report.Entries)
		first, err2 := v.Ledger().First()

		report.Root = fmt.Sprintf("%x", root[:])
		report.First = first
		report.ClockTime = time.UnixMilli(v.LogTimeMillis() - v.AheadMillis()).UTC().Format(time.RFC3339)
		report.LogTime = time.UnixMilli(v.LogTimeMillis()).UTC().Format(time.RFC3339)
		return errors.Join(err1, err2)
	})
}

// Close ends the recovery. Without [Recovery.Commit], the region is not recovered.
func (r *Recovery) Close() error { return r.closers.Close() }
