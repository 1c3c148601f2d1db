package store_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/storetest"
)

func TestMemory_Conformance(t *testing.T) {
	dir, made := t.TempDir(), 0
	newDir := func() string { made++; return filepath.Join(dir, fmt.Sprint(made)) }
	open := func(dir string) (store.Store, error) { return store.OpenMemory(dir, storetest.Series()...) }
	storetest.Run(t, storetest.Backend{
		Open: func() (store.Store, error) { return store.NewMemory(storetest.Series()...), nil },
		Reopen: func(st store.Store) (store.Store, error) {
			dir := newDir()
			if err := st.Checkpoint(dir); err != nil {
				return nil, err
			}
			if err := st.Close(); err != nil {
				return nil, err
			}
			return open(dir)
		},
		OpenCheckpoint: open,
		NewDir:         newDir,
	})
}

// newCheckpointFile returns the checkpoint of a small store.
func newCheckpointFile(tb testing.TB) []byte {
	tb.Helper()
	m := store.NewMemory()
	if err := m.Commit([]store.Write{{Key: []byte("a"), Value: []byte("1")}, {Key: []byte("b"), Value: []byte("2")}}); err != nil {
		tb.Fatal(err)
	}

	dir := filepath.Join(tb.TempDir(), "checkpoint")
	if err := m.Checkpoint(dir); err != nil {
		tb.Fatal(err)
	}

	b, err := os.ReadFile(filepath.Join(dir, "memory.cbor"))
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

func openCheckpointFile(tb testing.TB, b []byte) (*store.Memory, error) {
	tb.Helper()
	dir := tb.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "memory.cbor"), b, 0o600); err != nil {
		tb.Fatal(err)
	}
	return store.OpenMemory(dir)
}

func TestOpenMemory_RejectsMalformedCheckpoint(t *testing.T) {
	good := newCheckpointFile(t)
	if _, err := openCheckpointFile(t, good); err != nil {
		t.Fatalf("the unchanged file: %v", err)
	}

	for _, test := range []struct {
		name, want string
		file       []byte
	}{
		{"empty", "EOF", nil},
		{"cut", "EOF", good[:len(good)-1]},
		{"more", "extraneous", append(bytes.Clone(good), 0)},
		{"empty key", "empty key", []byte{0x81, 0x82, 0x40, 0x40}},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, err := openCheckpointFile(t, test.file)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Fatalf("error is %v, want one with %q", err, test.want)
			}
		})
	}

	if _, err := store.OpenMemory(t.TempDir()); err == nil {
		t.Fatal("a directory without a checkpoint opens")
	}
}

func FuzzOpenMemory(f *testing.F) {
	good := newCheckpointFile(f)
	f.Add(good)
	f.Add(good[:len(good)-1])
	f.Add([]byte{0x83, 0x60, 0x01, 0x1b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	f.Add(append(bytes.Clone(good[:len(good)-6]), 0x82, 0x5b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := openCheckpointFile(t, b)
		if err != nil {
			return
		}

		dir := filepath.Join(t.TempDir(), "again")
		if err := m.Checkpoint(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := store.OpenMemory(dir); err != nil {
			t.Fatalf("what was read cannot be written and read again: %v", err)
		}
	})
}
