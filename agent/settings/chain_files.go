package settings

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/sdk/go/client"
)

// Like the signed settings, a chain is kept in the home, in a directory outside of it, and in memory. The latest wins.
// Each process verifies the files once.

const (
	dirChains = "verified" // has a chainDir for each trust root
	fileHead  = "head.json"
)

func adoptionFile(version int64) string { return fmt.Sprintf("adoption-%d.json", version) }
func documentFile(digest string) string { return "document-" + digest + ".json" }

// chainDir is a directory that holds the head of a chain and the evidence for it.
type chainDir string

// read returns a file's content, or nil if it cannot be read. That fails verification like any other wrong content.
func (d chainDir) read(name string) []byte {
	text, _ := homefile.ReadBounded(filepath.Join(string(d), name))
	return text
}

// AdoptionText implements [evidenceSource].
func (d chainDir) AdoptionText(_ context.Context, version int64) ([]byte, error) {
	return d.read(adoptionFile(version)), nil
}

// DocumentText implements [evidenceSource].
func (d chainDir) DocumentText(_ context.Context, digest string) ([]byte, error) {
	return d.read(documentFile(digest)), nil
}

// save writes the files that are missing or changed. The head comes last, so a crash leaves none without evidence.
func (d chainDir) save(verified *chain) error {
	if err := durable.MkdirAll(string(d), homefile.DirMode); err != nil {
		return err
	}
	for name, text := range verified.files {
		if err := d.write(name, text); err != nil {
			return err
		}
	}
	return d.write(fileHead, homefile.Marshal(verified.head()))
}

// write writes a file durably, unless it already has that content.
func (d chainDir) write(name string, text []byte) error {
	if bytes.Equal(d.read(name), text) {
		return nil
	}
	return homefile.WriteDurably(filepath.Join(string(d), name), text)
}

// externalChainsDir returns the directory outside of a home that holds the second copies of its chains.
func externalChainsDir(dir string) string {
	return strings.TrimSuffix(signedPaths(dir)[0], ".json") + "-" + dirChains
}

// chainDirs returns the directories that store a chain. Only a protected home has a copy outside of it.
func (s *Settings) chainDirs(verified *chain) []chainDir {
	name := homefile.KeyOf(verified.region + " " + hexOf(verified.first().Digest()))
	inside := chainDir(s.Path(dirChains, name))
	if !s.IsProtected() {
		return []chainDir{inside}
	}
	return []chainDir{chainDir(filepath.Join(externalChainsDir(s.Dir), name)), inside}
}

// trustRoot returns what this machine trusted when it joined its region, or nil if it has joined none.
func (s *Settings) trustRoot() *trustRoot {
	switch {
	case s.shared.invitationRoot != nil:
		return s.shared.invitationRoot
	case s.IsProtected():
		return s.signed.Team
	default:
		return s.team.root
	}
}

// chainCache holds the latest chain that a process has verified.
type chainCache struct {
	mu     sync.Mutex
	root   trustRoot
	latest *chain
	heads  map[chainDir][]byte // the head file of each directory when it was last read
}

// verifiedChain returns the latest verified chain, after following any new heads on disk. The home must have a trust
// root.
func (s *Settings) verifiedChain() (*chain, error) {
	cache := &s.shared.chain
	cache.mu.Lock()
	defer cache.mu.Unlock()

	root := s.trustRoot()
	// Start over if the machine has joined with another trust root since the last call.
	if cache.latest == nil || cache.root.Region != root.Region || !bytes.Equal(cache.root.Document, root.Document) {
		initial, err := newChain(root)
		if err != nil {
			return nil, err
		}
		cache.root = *root
		cache.latest = initial
		cache.heads = map[chainDir][]byte{}
	}

	for _, dir := range s.chainDirs(cache.latest) {
		var stored chainHead
		text := dir.read(fileHead)
		if !bytes.Equal(text, cache.heads[dir]) && json.Unmarshal(text, &stored) == nil {
			cache.latest, _ = cache.latest.follow(context.Background(), stored, dir) // the next refresh repairs it
		}
		cache.heads[dir] = text
	}
	return cache.latest, nil
}

// followRegion verifies and stores the rules that a node has reported. The error may match errUnproven.
func (s *Settings) followRegion(ctx context.Context, reported *client.Policy, region evidenceSource) error {
	to := chainHead{Version: reported.Document, Digest: reported.DocumentDigest, RegionRules: reported.RegionRules}
	for {
		old, err := s.verifiedChain() //nolint:contextcheck // it only reads files
		if err != nil {
			return err
		}

		// No lock is held here, because calls must not wait for the region.
		next, followErr := old.follow(ctx, to, region)
		replaced, err := s.replaceChain(old, next)
		if err != nil {
			return fmt.Errorf("failed to store the verified rules: %w", err)
		}
		if replaced {
			return followErr
		}
	}
}

// replaceChain replaces old with next in memory and on disk. It returns false if another goroutine has already replaced
// old.
func (s *Settings) replaceChain(old, next *chain) (replaced bool, err error) {
	cache := &s.shared.chain
	cache.mu.Lock()
	defer cache.mu.Unlock()

	if cache.latest != old {
		return false, nil
	}
	if next != old {
		cache.latest = next
		s.shared.latest.Store(nil) // the next call gets these rules even if no file can be written
	}

	for _, dir := range s.chainDirs(next) {
		err = errors.Join(err, dir.save(next))
	}
	return true, err
}
