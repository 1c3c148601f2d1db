package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

var errInjected = errors.New("injected fault")

// voterSource is a [snapshotSource] with attachments, on which one request can fail.
type voterSource struct {
	snapshotSource
	attachments []wire.EntryAttachment
	failAt      int // number of the request that fails, from 1
	requests    int
}

// newVoterSource returns a voter with a memory in each of its two tiles. It serves the entries from first on.
func newVoterSource(t *testing.T, first int64) *voterSource {
	t.Helper()
	r, s := testregion.NewShortHistory(t, "a"), &voterSource{}
	remember := func(text string) {
		digest := check.Must((&attachment.Attachment{Text: text}).Digest())
		data := map[string]any{"region": "a", "scope": "person", "text": digest.Fields()}
		index := r.Accept(r.Fed.Agent(text, r.Now).Sign(action.MemoryStore, data, "")).Index
		salt := strings.Repeat("00", attachment.SaltBytes)
		s.attachments = append(s.attachments, wire.EntryAttachment{Index: index, Salt: salt, Text: text})
	}

	remember("old")
	fillTile(r, "alice")
	for range 4 { // after some days, the state no longer needs the first tile
		r.CertifyNextDay(1)
	}
	remember("new")

	s.snapshotSource = newSnapshotSource(t, r, true)
	s.first = first
	return s
}

// respond returns a source's response, unless this request is the one that fails.
func respond[T any](s *voterSource, response T, err error) (none T, _ error) {
	if s.requests++; s.requests == s.failAt {
		return none, errInjected
	}
	return response, err
}

func (s *voterSource) Status(ctx context.Context) (*wire.Status, error) {
	status, err := s.snapshotSource.Status(ctx)
	status.Role = wire.RoleVoter
	return respond(s, status, err)
}

func (s *voterSource) Checkpoint(context.Context) ([]byte, error) { return respond(s, s.note, nil) }

func (s *voterSource) Tile(ctx context.Context, tile tlog.Tile, token string) ([]byte, error) {
	data, err := s.snapshotSource.Tile(ctx, tile, token)
	return respond(s, data, err)
}

func (s *voterSource) DocumentText(context.Context, string) ([]byte, error) {
	return respond(s, s.region.Document().Canonical(), nil)
}

func (s *voterSource) Snapshots(ctx context.Context, token string) (*wire.Snapshots, error) {
	list, err := s.snapshotSource.Snapshots(ctx, token)
	return respond(s, list, err)
}

func (s *voterSource) SnapshotPart(_ context.Context, _, offset int64, _ string) ([]byte, error) {
	return respond(s, s.snapshot[offset:], nil)
}

func (s *voterSource) EntryAttachments(_ context.Context, from int64, _ string) (*wire.EntryAttachments, error) {
	later := slices.DeleteFunc(slices.Clone(s.attachments), func(a wire.EntryAttachment) bool { return a.Index < from })
	return respond(s, &wire.EntryAttachments{Attachments: later}, nil)
}

// Attachments returns the attachment of the first tile.
func (s *voterSource) Attachments(context.Context, string, string) ([]attachment.Attachment, error) {
	return respond(s, []attachment.Attachment{{Text: s.attachments[0].Text}}, nil)
}

// backUp completes a backup, and checks that it has the attachments and the snapshot.
func (s *voterSource) backUp(t *testing.T, dir Dir) Dir {
	t.Helper()
	_, err := Run(t.Context(), Config{Source: s, Dir: dir})
	check.NoError(t, err)

	contents := check.Must(dir.Check(t.Context(), ignoreProgress))
	if contents.Err() != nil || contents.Present != 2 || len(check.Must(dir.Snapshots().List())) != 1 {
		t.Errorf("the backup has %v, want two attachments and a snapshot", contents)
	}
	return dir
}

// withEachStart runs a test with a voter that has all entries, and with one that has pruned.
func withEachStart(t *testing.T, run func(*testing.T, *voterSource)) {
	t.Helper()
	check.E2E(t)
	t.Parallel() // these tests mostly wait for the disk
	for _, first := range []int64{0, ledger.TileWidth} {
		t.Run(fmt.Sprint("from entry ", first), func(t *testing.T) {
			t.Parallel()
			run(t, newVoterSource(t, first))
		})
	}
}

// listPaths returns the files and directories of a backup, and whether each is a directory.
func listPaths(t *testing.T, dir Dir) map[string]bool {
	t.Helper()
	paths := map[string]bool{}
	check.NoError(t, fs.WalkDir(os.DirFS(string(dir)), ".", func(path string, file fs.DirEntry, err error) error {
		paths[path] = file.IsDir()
		return err
	}))
	delete(paths, ".")
	return paths
}

// obstruct puts a file where a directory should be, or a directory where a file should be.
func obstruct(t *testing.T, path string, isDir bool) {
	t.Helper()
	if !isDir {
		path = filepath.Join(path, "obstacle")
	}
	check.NoError(t, os.MkdirAll(filepath.Dir(path), dirMode), os.WriteFile(path, nil, 0o600))
}

func TestRun_ResumesAfterEachFailedRequest(t *testing.T) {
	withEachStart(t, func(t *testing.T, s *voterSource) {
		s.backUp(t, Dir(t.TempDir()))
		for failAt := range s.requests {
			dir := Dir(t.TempDir())
			s.requests, s.failAt = 0, failAt+1
			if _, err := Run(t.Context(), Config{Source: s, Dir: dir}); !errors.Is(err, errInjected) || IsPermanent(err) {
				t.Errorf("request %d failed: got %v, want that fault as a temporary error", s.failAt, err)
			}
			s.backUp(t, dir)
		}
	})
}

func TestRun_ResumesAfterEachUnwritableFile(t *testing.T) {
	withEachStart(t, func(t *testing.T, s *voterSource) {
		for path, isDir := range listPaths(t, s.backUp(t, Dir(t.TempDir()))) {
			dir := Dir(t.TempDir())
			if path != lockName {
				check.NoError(t, replaceFile(dir.path(lockName), nil)) // as an unfinished run leaves it
			}
			obstruct(t, dir.path(path), isDir)
			if _, err := Run(t.Context(), Config{Source: s, Dir: dir}); err == nil || errors.Is(err, ErrBusy) {
				t.Errorf("%s cannot be written: got %v, want the file system's error", path, err)
			}

			check.NoError(t, os.RemoveAll(dir.path(path)))
			s.backUp(t, dir)
		}
	})
}

// A read that needs an unreadable file must fail. It must never return less than the backup has.
func TestDir_ReadsAllOrFails(t *testing.T) {
	withEachStart(t, func(t *testing.T, s *voterSource) {
		ctx, dir, index := t.Context(), s.backUp(t, Dir(t.TempDir())), s.attachments[1].Index
		proof := check.Must(s.region.View().Entry(index)).Envelope.EnvelopeID
		reads := map[string]func() (any, error){
			"Attachments":      func() (any, error) { return dir.Attachments(index) },
			"Bundle by ID":     func() (any, error) { return dir.Bundle(ctx, proof) },
			"Bundle by index":  func() (any, error) { return dir.Bundle(ctx, fmt.Sprint(index)) },
			"Certificates":     func() (any, error) { return dir.Certificates(ctx, 0, 10) },
			"EntryAttachments": func() (any, error) { return dir.EntryAttachments(ctx, 0, "") },
			"ErasuresAfter":    func() (any, error) { return dir.ErasuresAfter(ctx, s.region.Machine) },
			"Erase":            func() (any, error) { return dir.Erase(ctx, s.region.Machine) },
			"Salvage":          func() (any, error) { return dir.Salvage(ctx) },
			"Check": func() (any, error) {
				contents, err := dir.Check(ctx, ignoreProgress)
				if err != nil {
					return nil, err
				}
				err = contents.Err()
				return contents, err
			},
			"PrunedAttachments": func() (any, error) {
				records, _, err := NewArchive(dir).PrunedAttachments(s.region.View().Ledger(), nil, index, index, math.MaxInt32)
				return records, err
			},
		}
		if s.first == 0 {
			own := check.Must(attachmentstore.ReadBackup(s.backUp(t, Dir(t.TempDir())).AttachmentDir()))
			reads["Covers"] = func() (any, error) {
				return NewArchive(dir).Covers(ctx, s.region.Machine, own.ReadRange, 0, ledger.TileWidth)
			}
		}

		paths, aside := listPaths(t, dir), filepath.Join(t.TempDir(), "aside")
		for name, read := range reads {
			want, failures := check.Must(read()), 0
			for path, isDir := range paths {
				check.NoError(t, os.Rename(dir.path(path), aside))
				obstruct(t, dir.path(path), isDir)
				if got, err := read(); err != nil {
					failures++
				} else if !reflect.DeepEqual(got, want) {
					t.Errorf("%s returns another result, but no error, if %s is unreadable", name, path)
				}
				check.NoError(t, os.RemoveAll(dir.path(path)), os.Rename(aside, dir.path(path)))
			}
			if failures == 0 {
				t.Errorf("%s has never failed", name)
			}
		}
	})
}

func TestRun_RejectsMalformedResponses(t *testing.T) {
	genuine := newVoterSource(t, ledger.TileWidth)
	for want, change := range map[string]func(*voterSource){
		"the node's checkpoint":       func(s *voterSource) { s.note = []byte("no note") },
		"no snapshot to start":        func(s *voterSource) { s.size++ },
		"but was listed with":         func(s *voterSource) { s.first, s.size = 0, s.size-1 },
		"a malformed salt":            func(s *voterSource) { s.attachments[1].Salt = "salt" },
		"does not contain the digest": func(s *voterSource) { s.attachments[0].Text = "forged" },
	} {
		s := *genuine
		s.attachments = slices.Clone(s.attachments)
		change(&s)

		dir := Dir(t.TempDir())
		if _, err := Run(t.Context(), Config{Source: &s, Dir: dir}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
		genuine.backUp(t, dir)
	}
}
