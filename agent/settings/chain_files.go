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

// A chain is kept like the signed settings: in the home, in a folder outside of it, and in memory. The newest counts.
// Each process verifies the files once.

const (
	dirChains = "verified" // has a chainFolder for each origin
	fileHead  = "head.json"
)

func adoptionFile(version int64) string { return fmt.Sprintf("adoption-%d.json", version) }
func documentFile(digest string) string { return "document-" + digest + ".json" }

// chainFolder has the head of a chain, and the evidence for it.
type chainFolder string

// read returns nil for a file that cannot be read. That proves nothing, like any other wrong text.
func (f chainFolder) read(name string) []byte {
	text, _ := homefile.ReadBounded(filepath.Join(string(f), name))
	return text
}

// AdoptionText implements evidence.
func (f chainFolder) AdoptionText(_ context.Context, version int64) ([]byte, error) {
	return f.read(adoptionFile(version)), nil
}

// DocumentText implements evidence.
func (f chainFolder) DocumentText(_ context.Context, digest string) ([]byte, error) {
	return f.read(documentFile(digest)), nil
}

// save writes the files that are missing or changed. The head comes last, so a crash leaves none without evidence.
func (f chainFolder) save(verified *chain) error {
	if err := durable.MkdirAll(string(f), homefile.DirMode); err != nil {
		return err
	}
	for name, text := range verified.texts {
		if err := f.write(name, text); err != nil {
			return err
		}
	}
	return f.write(fileHead, homefile.Marshal(verified.head()))
}

func (f chainFolder) write(name string, text []byte) error {
	if bytes.Equal(f.read(name), text) {
		return nil
	}
	return homefile.WriteDurably(filepath.Join(string(f), name), text)
}

// chainsOutside returns the folder for the second copies of a home's chains.
func chainsOutside(dir string) string {
	return strings.TrimSuffix(signedPaths(dir)[0], ".json") + "-" + dirChains
}

func (s *Settings) chainFolders(verified *chain) []chainFolder {
	name := homefile.KeyOf(verified.region + " " + hexOf(verified.first().Digest()))
	inside := chainFolder(s.Path(dirChains, name))
	if !s.Protected() {
		return []chainFolder{inside}
	}
	return []chainFolder{chainFolder(filepath.Join(chainsOutside(s.Dir), name)), inside}
}

// origin returns what this machine trusted when it joined its region, or nil if it has joined none.
func (s *Settings) origin() *origin {
	switch {
	case s.shared.invited != nil:
		return s.shared.invited
	case s.Protected():
		return s.signed.Team
	default:
		return s.team.origin
	}
}

// seenChain has the newest chain that a process has verified.
type seenChain struct {
	mu     sync.Mutex
	origin origin
	newest *chain
	heads  map[chainFolder][]byte // that were followed last
}

// verifiedChain returns the newest chain in memory and in the files. The home must have an origin.
func (s *Settings) verifiedChain() (*chain, error) {
	seen := &s.shared.chain
	seen.mu.Lock()
	defer seen.mu.Unlock()

	from := s.origin()
	if seen.newest == nil || seen.origin.Region != from.Region || !bytes.Equal(seen.origin.Document, from.Document) {
		begun, err := newChain(from)
		if err != nil {
			return nil, err
		}
		seen.origin = *from
		seen.newest = begun
		seen.heads = map[chainFolder][]byte{}
	}

	for _, folder := range s.chainFolders(seen.newest) {
		var stored head
		text := folder.read(fileHead)
		if !bytes.Equal(text, seen.heads[folder]) && json.Unmarshal(text, &stored) == nil {
			seen.newest, _ = seen.newest.follow(context.Background(), stored, folder) // the next refresh repairs it
		}
		seen.heads[folder] = text
	}
	return seen.newest, nil
}

// followRegion verifies and stores the rules that a node has reported. The error may match errUnproven.
func (s *Settings) followRegion(ctx context.Context, reported *client.Policy, region evidence) error {
	to := head{Version: reported.Document, Digest: reported.DocumentDigest, RegionRules: reported.RegionRules}
	for {
		was, err := s.verifiedChain() //nolint:contextcheck // it only reads files
		if err != nil {
			return err
		}

		// No lock is held here, because calls must not wait for the region.
		next, followErr := was.follow(ctx, to, region)
		replaced, err := s.replaceChain(was, next)
		if err != nil {
			return fmt.Errorf("failed to store the verified rules: %w", err)
		}
		if replaced {
			return followErr
		}
	}
}

// replaceChain stores a chain, unless another goroutine has replaced the one that it extends.
func (s *Settings) replaceChain(was, next *chain) (replaced bool, err error) {
	seen := &s.shared.chain
	seen.mu.Lock()
	defer seen.mu.Unlock()

	if seen.newest != was {
		return false, nil
	}
	if next != was {
		seen.newest = next
		s.shared.newest.Store(nil) // the next call gets these rules even if no file can be written
	}

	for _, folder := range s.chainFolders(next) {
		err = errors.Join(err, folder.save(next))
	}
	return true, err
}
