package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/testagent"
)

// TestLock_RejectsDamagedDataDir damages one thing in a home at a time.
func TestLock_RejectsDamagedDataDir(t *testing.T) {
	for name, c := range map[string]struct {
		damage func(dir string) error
		says   string
	}{
		"no home": {
			func(dir string) error { return os.Remove(filepath.Join(dir, FileNode)) }, "bizra node --init",
		},
		"newer home": {
			func(dir string) error { return writeFile(dir, FileNode, `{"v":2}`) }, "upgrade bizra",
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
			func(dir string) error { return os.Remove(filepath.Join(dir, FileDocument)) }, "copy it from another node",
		},
		"broken document": {func(dir string) error { return writeFile(dir, FileDocument, `{`) }, FileDocument},
		"another region": {
			func(dir string) error {
				return writeFile(dir, FileNode, `{"v":1,"name":"x","region":"zz","role":"voter"}`)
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
		})
	}
}

func writeFile(dir, name, text string) error {
	return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)
}

// A home stores the earlier documents, and finds them by their digests.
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
		t.Fatalf("the home holds %+v, %v", d, err)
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
