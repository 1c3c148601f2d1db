// Package datadir reads and writes a node's data directory: its identity, its keys and its federation documents.
//
// It defines the layout, checks it for consistency, and locks the directory while a node runs. It does not open the
// stores or Raft's log.
package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Names of the files in a data directory.
const (
	FileNode         = "node.json"      // name, region and role of the node
	FileNodeKey      = "node.key"       // the node's identity
	FileLogKey       = "region-log.key" // the region's keys, on voters only; see KeyFile
	FileCosignKey    = "region-cosign.key"
	FileDocument     = "federation.json"
	FileCallIndex    = "callindex.db"       // index of agents' calls; it is rebuilt if it is missing
	FileMemory       = "memory.db"          // index of memories, on voters; it is rebuilt if it is missing
	FileBootstrap    = "bootstrap"          // exists until a bootstrap voter has voted
	FileCertificates = "certificates.json"  // the latest certificates of the other regions, on voters
	FileDisk         = "disk.json"          // the data directory's size in the past week
	FileLost         = "lost.certificate"   // shows that the region has lost attested entries
	FilePeers        = "peers.json"         // address book
	FileRejected     = "rejected"           // why no node may start with this directory; see Reject
	FileRecoveryKey  = "mirror-request.key" // identifies a recovery to the regions whose mirrors it reads
	FileRetention    = "retention.json"     // since when the node has had its entries, by its own clock
	FileSocket       = "api.sock"           // the API for the node's own user, while the node runs
	FileVoters       = "voters.json"        // who votes in each region, once that differs from the document
	FileWebhook      = "webhook-%s.posted"  // the waiting calls that a receiver was told of
	fileLock         = "lock"               // locked while a node runs
	filePastDocument = "federation-%d.json" // an earlier version of FileDocument
	DirFollow        = "follow"             // a read replica's state
	DirRestoring     = "restoring"          // the same, while a backup is being restored
	DirState         = "state"              // a voter's state
	DirRaft          = "raft"               // a voter's Raft log and votes
	DirKeyCopies     = "key-copies"         // on a workstation; see CopyKeys
	DirMirrors       = "mirrors"            // a voter's mirrors of the ledgers of other regions
	DirSetAside      = "set-aside"          // stores that the node no longer follows
)

// FormatVersion identifies the formats of all files in a data directory. Raise it when an earlier release can no longer
// use a directory of this binary. Every release must open the directories of all earlier ones, so convert them too.
// Release 0.1.0 has version 11.
const FormatVersion = 11

// Identity describes the node of a data directory.
type Identity struct {
	Version int    `json:"v"` // see [FormatVersion]
	Name    string `json:"name"`
	Region  string `json:"region"`
	Role    string `json:"role"` // RoleVoter or RoleReadReplica, when the directory was created
	// Enrolled is true if the node has made the data directory itself, with `bizra node --join`.
	Enrolled bool `json:"enrolled,omitempty"`
	// Invitation is the public key of the invitation that the node has used, if any.
	Invitation string `json:"invitation,omitempty"`
	// Leased is true if that invitation is reusable, so that the node must renew its lease.
	Leased bool `json:"leased,omitempty"`
	// InvitedAsVoter is true if that invitation was for a voter. The node is a read replica until it gets the keys.
	InvitedAsVoter bool `json:"invited_as_voter,omitempty"`
}

// Roles of a data directory.
const (
	RoleVoter       = "voter"
	RoleReadReplica = "read-replica"
)

// DataDir is a node's directory.
type DataDir struct {
	Dir      string
	Identity Identity
	NodeKey  *pci.PrivateKey
	// Keys are the region's keys. They are loaded when they are first needed. An SSH agent may hold them; see package
	// keyfile.
	Keys   voters.RegionKeys
	keysMu sync.Mutex // guards Keys while the node runs
	// Document is nil on a read replica that has not joined yet.
	Document *federation.Document

	lock      io.Closer // held while a node runs; nil in the simulator
	isCreated bool      // [LockNew] has created the directory
}

// ErrInUse is returned if a node is already running with the data directory.
var ErrInUse = errors.New("a node is already running in this data directory: stop it first, or choose " +
	"another directory")

// Lock opens a data directory and locks it, so that no other process can run a node with it.
func Lock(dir string) (*DataDir, error) {
	d, err := Open(dir)
	if err == nil {
		err = CheckOwner(dir)
	}
	if err == nil {
		err = d.takeLock()
	}
	if err != nil {
		return nil, err
	}
	return d, nil
}

func (d *DataDir) takeLock() (err error) {
	d.lock, err = vfs.Default.Lock(d.Path(fileLock))
	if _, unopened := errors.AsType[*fs.PathError](err); unopened {
		return fmt.Errorf("open data directory: %w", err)
	}
	if err != nil {
		return fmt.Errorf("open data directory %s: %w (%w)", d.Dir, ErrInUse, err)
	}
	return nil
}

// InUse reports whether a node runs with a data directory.
func InUse(dir string) (bool, error) {
	lock, err := vfs.Default.Lock(filepath.Join(dir, fileLock))
	if _, unopened := errors.AsType[*fs.PathError](err); unopened {
		return false, fmt.Errorf("open data directory: %w", err)
	}
	if err != nil {
		return true, nil //nolint:nilerr // another process holds the file lock
	}
	return false, lock.Close()
}

// Unlock releases the file lock of [Lock].
func (d *DataDir) Unlock() error {
	if d.lock == nil {
		return nil
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}

// ErrNotDataDir is returned for a directory that is not a data directory.
var ErrNotDataDir = errors.New("not a node's data directory")

// Path returns the path of a file or directory in the data directory.
func (d *DataDir) Path(name string) string { return filepath.Join(d.Dir, name) }

// ErrUnusable is returned for a data directory that has another format, or a missing or damaged file. Another start
// does not help. Unlike [ErrRejected], it leaves no mark, so the right binary or a restored file is enough.
var ErrUnusable = errors.New("cannot use the data directory")

// Open reads a data directory and checks that its files are consistent. It changes nothing. Callers can test for
// [ErrNotDataDir] and [ErrUnusable].
func Open(dir string) (*DataDir, error) {
	opened := &DataDir{Dir: dir}
	err := opened.loadIdentity()

	// With Raft's log in it, the directory is neither new nor an empty mount point.
	if errors.Is(err, fs.ErrNotExist) && !opened.hasRaftLog() {
		return nil, fmt.Errorf("%w: %s has no %s; check the path and that its volume is mounted, or create a new "+
			"node with `bizra node --init` or --join",
			ErrNotDataDir, dir, FileNode)
	}

	// The identity's version comes first, because the other files of another format would look damaged.
	for _, step := range []func() error{opened.loadNodeKey, opened.loadDocument, opened.check} {
		if err == nil {
			err = step()
		}
	}

	// A failed system call says nothing about the files, and may succeed at the next start.
	if _, isSystemCall := errors.AsType[*fs.PathError](err); isSystemCall && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnusable, err)
	}
	return opened, nil
}

func (d *DataDir) loadIdentity() error {
	identity, err := readFile(d.Path(FileNode))
	if errors.Is(err, fs.ErrNotExist) {
		return damagedFileError(d.Path(FileNode), fs.ErrNotExist)
	}
	if err != nil {
		return err
	}

	if d.Identity, err = parseIdentity(identity); err != nil {
		return damagedFileError(d.Path(FileNode), err)
	}
	return checkFormat(d.Dir, d.Identity.Version)
}

func (d *DataDir) loadNodeKey() error {
	nodeKey, err := openKey(d.Path(FileNodeKey))
	if errors.Is(err, fs.ErrNotExist) {
		return damagedFileError(d.Path(FileNodeKey), fs.ErrNotExist)
	}
	if err != nil {
		return err
	}

	var ok bool
	d.NodeKey, ok = nodeKey.(*pci.PrivateKey)
	if !ok {
		return fmt.Errorf("%s must be a private key because the node uses it for every connection: "+
			"only the region's keys can be held in an SSH agent", d.Path(FileNodeKey))
	}
	return nil
}

var errDamaged = errors.New("is damaged")

// damagedFileError returns the error for a file that cannot be decoded, as after a power failure during a copy.
func damagedFileError(path string, cause error) error {
	if dir := filepath.Dir(path); hasKeyCopies(dir) {
		return fmt.Errorf("%s %w (%w). To repair it, run `bizra region recover --data-dir %s`",
			path, errDamaged, cause, format.Shell(dir))
	}
	return fmt.Errorf("%s %w (%w): restore it from a copy of this file, or replace the node. For one of several "+
		"voters, run `bizra invite voter --replace NAME`. %s. That also repairs a workstation",
		path, errDamaged, cause, repairAdvice(filepath.Dir(path)))
}

func repairAdvice(dir string) string {
	return "To repair a region's only voter, run `bizra region recover --data-dir " + format.Shell(dir) +
		"`, with `--operator-key FILE` if the server has no login"
}

// UnrelatedDocumentError returns an [ErrUnusable] for a federation document that is well-formed, but not the ledger's.
func (d *DataDir) UnrelatedDocumentError(cause error) error {
	return fmt.Errorf("%w: %w", ErrUnusable, damagedFileError(d.Path(FileDocument), cause))
}

func parseIdentity(data []byte) (id Identity, err error) {
	if err := json.Unmarshal(data, &id); err != nil {
		return Identity{}, err
	}
	if id.Version <= 0 {
		return Identity{}, errors.New("it has no version")
	}
	return id, nil
}

// checkFormat returns an error unless version is [FormatVersion].
func checkFormat(dir string, version int) error {
	const orDamaged = "If no other version has used it, " + FileNode + " is damaged: rename that file, and try again"
	switch {
	case version > FormatVersion:
		return fmt.Errorf("%s has format %d, but this binary supports formats up to %d. Nothing was changed: "+
			"upgrade bizra. %s", dir, version, FormatVersion, orDamaged)
	case version < FormatVersion:
		return fmt.Errorf("%s has format %d, which is older than the first release. Nothing was changed: "+
			"run the development build that wrote it. %s", dir, version, orDamaged)
	default:
		return nil
	}
}

// loadDocument reads the federation document, if there is one.
func (d *DataDir) loadDocument() error {
	text, err := readFile(d.Path(FileDocument))
	if errors.Is(err, fs.ErrNotExist) && d.Votes() {
		return damagedFileError(d.Path(FileDocument), fs.ErrNotExist)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	if d.Document, err = federation.Parse(text); err != nil {
		return damagedFileError(d.Path(FileDocument), err)
	}
	return nil
}

func (d *DataDir) check() error {
	if d.Document == nil {
		return nil
	}

	r, ok := d.Document.Region(d.Identity.Region)
	if !ok {
		return damagedFileError(d.Path(FileNode)+" or "+FileDocument,
			fmt.Errorf("the federation document has no region %q", d.Identity.Region))
	}

	_, err := d.RegionKeys(d.Document)
	needsNoKeys := d.Identity.Role != RoleVoter && errors.Is(err, fs.ErrNotExist)
	if err == nil || r.KeysSince() > 0 || needsNoKeys || d.RequestsReadmission() {
		return nil // such a voter does everything except sign; its status says why
	}
	return err
}

// Votes reports whether the node takes part in Raft. It was bootstrapped as a voter or became one later.
func (d *DataDir) Votes() bool {
	if d.Identity.Role == RoleVoter {
		return true
	}

	// A disk error must not turn a voter into a read replica, which prunes.
	_, err := os.Stat(d.Path(DirRaft))
	return !errors.Is(err, fs.ErrNotExist)
}

// SaveDocument writes a new federation document. It keeps the previous one in a file with its version in the name.
func (d *DataDir) SaveDocument(doc *federation.Document) error {
	if err := d.installRecoveryKeys(doc); err != nil {
		return err
	}

	if was := d.Document; was != nil && was.Version != doc.Version {
		pastPath := d.Path(fmt.Sprintf(filePastDocument, was.Version))
		if err := durable.Replace(pastPath, append(was.Canonical(), '\n')); err != nil {
			return err
		}
	}
	if err := durable.Replace(d.Path(FileDocument), append(doc.Canonical(), '\n')); err != nil {
		return err
	}
	d.Document = doc

	if hasKeyCopies(d.Dir) {
		_ = CopyKeys(d.Dir) // new keys may not be here yet; the service's next start tries again, and logs the error
	}
	return d.check()
}

// HasDocument reports whether the data directory's current or an earlier document has this digest. Every document
// matches nil.
func (d *DataDir) HasDocument(digest *[32]byte) (bool, error) {
	if digest == nil || d.Document.Digest() == *digest {
		return true, nil
	}

	for version := d.Document.Version - 1; version > 0; version-- {
		b, err := readFile(d.Path(fmt.Sprintf(filePastDocument, version)))
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		if federation.DigestOf(bytes.TrimSuffix(b, []byte{'\n'})) == *digest {
			return true, nil
		}
	}

	return false, nil
}

const fileBytesMax = federation.DocumentBytesMax + 1

func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > fileBytesMax {
		return nil, fmt.Errorf("%s is %d bytes, which exceeds the limit of %d", path, info.Size(), fileBytesMax)
	}
	return os.ReadFile(path) //nolint:gosec // a path in the operator's data directory
}

// ErrWrongOwner is returned if root uses the data directory of another user.
var ErrWrongOwner = errors.New("this data directory belongs to another user")

// CheckOwner returns an error if root uses the data directory of another user. That user could not use the files that
// root creates, and the user's node and hooks would then fail. A data directory that does not exist yet belongs to the
// owner of its parent directory.
func CheckOwner(dir string) error {
	info, err := os.Stat(dir)
	if parent := filepath.Dir(dir); errors.Is(err, fs.ErrNotExist) && parent != dir {
		return CheckOwner(parent)
	}
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	if s, ok := info.Sys().(*syscall.Stat_t); ok {
		return checkUser(os.Geteuid(), s.Uid, dir)
	}
	return nil
}

func checkUser(uid int, owner uint32, dir string) error {
	if uid != 0 || owner == 0 {
		return nil // file permissions protect the data directory from other users
	}
	name := fmt.Sprintf("#%d", owner) // the form that sudo accepts
	if u, err := user.LookupId(fmt.Sprint(owner)); err == nil {
		name = u.Username
	}
	return fmt.Errorf("open data directory: %w, who could not use files created by root in %s: "+
		"run the command as that user with `sudo -u %s`",
		ErrWrongOwner, dir, name)
}

// WithAdvice adds advice to an error about a file in the data directory. It returns other errors unchanged.
func WithAdvice(dir string, err error) error {
	file, ok := errors.AsType[*fs.PathError](err)
	if !ok || !strings.HasPrefix(file.Path, filepath.Clean(dir)+string(filepath.Separator)) {
		return err
	}

	for _, known := range []struct {
		cause  error
		advice string
	}{
		{
			syscall.ENOSPC,
			"the disk is full: free up space and restart the node; no acknowledged data was lost",
		},
		{
			syscall.EDQUOT,
			"the user's disk quota is exceeded: raise it and restart the node; " +
				"no acknowledged data was lost",
		},
		{
			syscall.EROFS,
			"the file system is read-only, possibly because of a disk failure: check the kernel log, " +
				"make the file system writable, and restart the node",
		},
		{
			syscall.EIO,
			"the disk is failing: check the kernel log, and replace the voter with " +
				"`bizra invite voter --replace NAME` if files are lost. " + repairAdvice(dir),
		},
		{
			fs.ErrPermission,
			"all files in the data directory must belong to the user who runs the node: " +
				"change their owner with `chown -R USER " + dir + "`",
		},
	} {
		if errors.Is(file.Err, known.cause) {
			return fmt.Errorf("%w: %s", err, known.advice)
		}
	}

	return err
}

// MirrorDir returns the directory of a region's mirror. Each generation has its own, because it has another ledger.
func MirrorDir(doc *federation.Document, region string) string {
	if r, ok := doc.Region(region); ok && r.Generation > 0 {
		return filepath.Join(DirMirrors, fmt.Sprintf("%s@%d.mirror", region, r.Generation))
	}
	return filepath.Join(DirMirrors, region+".mirror") // the suffix makes a name of only dots safe
}

// MirroredRegion returns the region of a directory in [DirMirrors]. ok is false if the directory is no mirror.
func MirroredRegion(name string) (region string, ok bool) {
	name, ok = strings.CutSuffix(name, ".mirror")
	region, _, _ = strings.Cut(name, "@")
	return region, ok
}

// PackagedDir is the data directory of the systemd unit and of the container image.
const PackagedDir = "/var/lib/bizra"

// PackagedConfig is the configuration file of the systemd unit.
const PackagedConfig = "/etc/bizra/node.yaml"
