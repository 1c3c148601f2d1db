package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/bizra/bizra/consensus/voters"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testagent"
)

// TestLock_RejectsDamagedDataDir damages one thing in a data directory at a time.
func TestLock_RejectsDamagedDataDir(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(dir string) error
		says   string
	}{
		"no identity file": {
			func(dir string) error { return os.Remove(filepath.Join(dir, FileNode)) }, "bizra node --init",
		},
		"newer version": {
			func(dir string) error { return writeFile(dir, FileNode, `{"v":999}`) }, "upgrade bizra",
		},
		"no node key": {
			func(dir string) error { return os.Remove(filepath.Join(dir, FileNodeKey)) }, FileNodeKey,
		},
		"key others can read": {
			func(dir string) error { return os.Chmod(filepath.Join(dir, FileNodeKey), 0o644) }, "chmod 600",
		},
		"node key in an agent": {
			func(dir string) error { return writeFile(dir, FileNodeKey, testagent.PublicLine(fsmtest.Key("a-0"))) },
			"must be a private key",
		},
		"another log key in an agent": {
			func(dir string) error { return writeFile(dir, FileLogKey, testagent.PublicLine(fsmtest.Key("other"))) },
			"is not the key of region",
		},
		"empty node key": {
			func(dir string) error { return writeFile(dir, FileNodeKey, "") }, "restore it from a copy",
		},
		"document of zeros": {
			func(dir string) error { return writeFile(dir, FileDocument, "\x00\x00\x00") }, "restore it from a copy",
		},
		"no document": {
			func(dir string) error { return os.Remove(filepath.Join(dir, FileDocument)) }, FileDocument + " is damaged",
		},
		"truncated identity":   {truncate(FileNode), FileNode + " is damaged"},
		"truncated document":   {truncate(FileDocument), FileDocument + " is damaged"},
		"truncated node key":   {truncate(FileNodeKey), FileNodeKey + " is damaged"},
		"truncated log key":    {truncate(FileLogKey), FileLogKey + " is damaged"},
		"truncated cosign key": {truncate(FileCosignKey), FileCosignKey + " is damaged"},
		"another region": {
			func(dir string) error {
				return writeFile(dir, FileNode, fmt.Sprintf(`{"v":%d,"region":"zz","role":"voter"}`, FormatVersion))
			},
			`no region "zz"`,
		},
		"another log key": {func(dir string) error {
			return errors.Join(os.Remove(filepath.Join(dir, FileLogKey)), fsmtest.Key("other").Save(filepath.Join(dir, FileLogKey)))
		}, "is not the key of region"},
		"no cosign key": {
			func(dir string) error { return os.Remove(filepath.Join(dir, FileCosignKey)) }, "a voter requires",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := fsmtest.New(1, 1).DataDir(t, "a", 0)
			if err := c.damage(dir); err != nil {
				t.Fatal(err)
			}
			_, err := Lock(dir)
			if err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("got %v, want an error that says %q", err, c.says)
			}
			if !errors.Is(err, ErrUnusable) && !errors.Is(err, ErrNotDataDir) {
				t.Errorf("got %v, want ErrUnusable, so that the node is not restarted", err)
			}
		})
	}
}

func truncate(name string) func(dir string) error {
	return func(dir string) error { return os.Truncate(filepath.Join(dir, name), 30) }
}

// The other files of another format may look damaged or missing. Not even the lock file may be created.
func TestOpen_RefusesOtherFormatUntouched(t *testing.T) {
	for name, open := range map[string]func(dir string) error{
		"Open":    func(dir string) error { _, err := Open(dir); return err },
		"Lock":    func(dir string) error { _, err := Lock(dir); return err },
		"LockNew": func(dir string) error { _, _, err := LockNew(dir); return err },
	} {
		dir := t.TempDir()
		check.NoError(t, writeFile(dir, FileNode, fmt.Sprintf(`{"v":%d}`, FormatVersion+1)))
		check.NoError(t, writeFile(dir, FileNodeKey, ""))

		if err := open(dir); !errors.Is(err, ErrUnusable) || !strings.Contains(err.Error(), "upgrade bizra") {
			t.Errorf("%s returned %v, want ErrUnusable and the advice to upgrade", name, err)
		}
		if files := check.Must(os.ReadDir(dir)); len(files) != 2 {
			t.Errorf("after %s, the directory contains %v, want only its two files", name, files)
		}
	}
}

func TestCheckFormat_RefusesOnlyOlderFormatsThatNoReleaseWrote(t *testing.T) {
	const firstReleased = 11
	for version := firstReleased; version <= FormatVersion; version++ {
		check.NoError(t, checkFormat("dir", version))
	}

	err := checkFormat("dir", firstReleased-1)
	if err == nil || !strings.Contains(err.Error(), "older than the first release") {
		t.Errorf("format %d gets %v, want an error that says that no release wrote it", firstReleased-1, err)
	}
}

func writeFile(dir, name, text string) error {
	return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)
}

// A data directory stores the earlier documents, and finds them by their digests.
func TestSaveDocument_KeepsPastDocuments(t *testing.T) {
	fed := fsmtest.New(1, 1)
	dir := fed.DataDir(t, "a", 0)
	d, err := Open(dir)
	if err != nil {
		t.Fatal(err)
	}

	first := fed.Document.Digest()
	second := fed.Next(fsmtest.Stricter)
	third := second.Next(func(*federation.Document) {})
	for _, doc := range []*federation.Document{second.Document, third.Document, third.Document} {
		if err := d.SaveDocument(doc); err != nil {
			t.Fatal(err)
		}
	}

	if d, err = Open(dir); err != nil || d.Document.Version != 3 {
		t.Fatalf("the data directory holds %+v, %v", d, err)
	}

	secondDigest := second.Document.Digest()
	for name, c := range map[string]struct {
		digest *[32]byte
		want   bool
	}{
		"any":        {nil, true},
		"the first":  {&first, true},
		"the second": {&secondDigest, true},
		"none":       {&[32]byte{1}, false},
	} {
		if got, err := d.HasDocument(c.digest); got != c.want || err != nil {
			t.Errorf("HasDocument of %s: %v, %v; want %v", name, got, err, c.want)
		}
	}

	for _, name := range []string{"federation-1.json", "federation-2.json"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
}

// The name of a region must not work as a path, even with dots.
func TestMirrorDir_PreventsPathTraversal(t *testing.T) {
	for _, region := range []string{".", "..", "...", "eu"} {
		if got := filepath.Dir(MirrorDir(fsmtest.New(1, 1).Document, region)); got != DirMirrors {
			t.Errorf("the copy of %q is in %q", region, got)
		}
	}
}

func TestCheckUser_RejectsRootInOtherUsersDataDir(t *testing.T) {
	for _, c := range []struct {
		uid     int
		owner   uint32
		refused bool
	}{{0, 0, false}, {1000, 1000, false}, {0, 54321, true}} {
		err := checkUser(c.uid, c.owner, "eu-1")
		if errors.Is(err, ErrWrongOwner) != c.refused || c.refused && !strings.Contains(err.Error(), "sudo -u #54321") {
			t.Errorf("user %d and a data directory of user %d: %v", c.uid, c.owner, err)
		}
	}
}

func TestWithAdvice(t *testing.T) {
	for _, c := range []struct {
		err  error
		says string // "": nothing is added
	}{
		{&fs.PathError{Op: "write", Path: "eu-1/state/000004.log", Err: syscall.ENOSPC}, "free up space"},
		{&fs.PathError{Op: "write", Path: "eu-1/raft/raft.db", Err: syscall.EDQUOT}, "quota"},
		{&fs.PathError{Op: "open", Path: "eu-1/lock", Err: syscall.EROFS}, "kernel log"},
		{&fs.PathError{Op: "read", Path: "eu-1/node.json", Err: syscall.EIO}, "bizra invite voter --replace"},
		{&fs.PathError{Op: "open", Path: "eu-1/node.key", Err: syscall.EACCES}, "chown -R USER eu-1"},
		{&fs.PathError{Op: "open", Path: "eu-10/node.key", Err: syscall.EACCES}, ""},
		{os.NewSyscallError("bind", syscall.EACCES), ""},
	} {
		err := fmt.Errorf("start: %w", c.err)
		got := WithAdvice("./eu-1", err)
		if !errors.Is(got, c.err) || (got.Error() == err.Error()) != (c.says == "") || !strings.Contains(strings.ReplaceAll(got.Error(), "./eu-1", "eu-1"), c.says) {
			t.Errorf("%v becomes %q, which should say %q", err, got, c.says)
		}
	}
}

// obstruct puts a directory with content in place of a file. Not even root can read, replace or remove it like a file.
func obstruct(t *testing.T, path string) {
	t.Helper()
	check.NoError(t, os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "content"), 0o700))
}

// An unusable file must never pass for a missing one, or for a success.
func TestDataDir_NamesUnusableFile(t *testing.T) {
	check.E2E(t)

	fed := fsmtest.New(1, 1)
	next := fed.Document.Next()
	keys := voters.RegionKeys{Log: fed.LogKeys["a"], Cosign: fed.Cosign["a"]}

	for _, c := range []struct {
		file string
		use  func(*DataDir) error
	}{
		{FileNode, func(d *DataDir) error { _, err := Open(d.Dir); return err }},
		{fileLock, func(d *DataDir) error { _, err := Lock(d.Dir); return err }},
		{fileLock, func(d *DataDir) error { _, err := InUse(d.Dir); return err }},
		{FileLogKey, func(d *DataDir) error { return d.SaveRegionKeys(fed.Document, keys) }},
		{FileRejected, func(d *DataDir) error { return ClearRejection(d.Dir) }},
		{FileReadmission, (*DataDir).RemoveReadmission},
		{"region-log-recovery-1.key", func(d *DataDir) error { _, _, err := d.RecoveryKeys(1); return err }},
		{"federation-1.json", func(d *DataDir) error { return d.SaveDocument(next) }},
		{"federation-1.json", func(d *DataDir) error {
			d.Document = next
			_, err := d.HasDocument(&[32]byte{1})
			return err
		}},
	} {
		d := check.Must(Open(fed.DataDir(t, "a", 0)))
		obstruct(t, d.Path(c.file))
		if err := c.use(d); err == nil || !strings.Contains(err.Error(), c.file) || errors.Is(err, ErrInUse) || errors.Is(err, ErrNotDataDir) {
			t.Errorf("got %v, want an error about %s", err, c.file)
		}

		check.NoError(t, os.RemoveAll(d.Path(c.file)))
		if c.file != FileNode {
			check.NoError(t, c.use(d))
		}
	}
}

func TestOpen_RejectsOversizedFile(t *testing.T) {
	dir := fsmtest.New(1, 1).DataDir(t, "a", 0)
	check.NoError(t, os.Truncate(filepath.Join(dir, FileDocument), fileBytesMax+1))
	if _, err := Open(dir); err == nil || !strings.Contains(err.Error(), "exceeds the limit") {
		t.Errorf("got %v, want an error that names the limit", err)
	}
}

func TestDataDir_RejectsPathBelowFile(t *testing.T) {
	parent := t.TempDir()
	check.NoError(t, writeFile(parent, "file", "x"))
	dir := filepath.Join(parent, "file", "data")

	check.ErrorIs(t, checkUnused(dir, nil), syscall.ENOTDIR)
	check.ErrorIs(t, checkUnused(filepath.Dir(dir), nil), syscall.ENOTDIR)
	check.ErrorIs(t, Rejection(dir), syscall.ENOTDIR)
}

func TestLockNew_NamesUnusableFile(t *testing.T) {
	for _, name := range []string{fileLock, FileNodeKey} {
		dir := t.TempDir()
		obstruct(t, filepath.Join(dir, name))
		if _, _, err := LockNew(dir); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("got %v, want an error about %s", err, name)
		}

		check.NoError(t, os.RemoveAll(filepath.Join(dir, name)))
		d, _, err := LockNew(dir)
		check.NoError(t, err)
		check.NoError(t, d.Unlock())
	}
}
