package durable_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/bizra/bizra/internal/durable"
)

func mustLock(t *testing.T, path string, mode durable.LockMode) *os.File {
	t.Helper()
	lock, err := durable.LockAs(t.Context(), path, mode, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = lock.Close() })
	return lock
}

func TestLockAs_OnlySharedLocksCoexist(t *testing.T) {
	for name, c := range map[string]struct {
		first, second durable.LockMode
		want          error
	}{
		"shared, shared":       {durable.Shared, durable.Shared, nil},
		"shared, exclusive":    {durable.Shared, durable.Exclusive, durable.ErrBusy},
		"exclusive, shared":    {durable.Exclusive, durable.Shared, durable.ErrBusy},
		"exclusive, exclusive": {durable.Exclusive, durable.Exclusive, durable.ErrBusy},
	} {
		path := filepath.Join(t.TempDir(), "lock")
		mustLock(t, path, c.first)

		second, err := durable.LockAs(t.Context(), path, c.second, 0)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: the second lock returned %v, want %v", name, err, c.want)
		}
		_ = second.Close()
	}
}

func TestTryUpgrade_SucceedsOnlyForLastHolder(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	first := mustLock(t, path, durable.Shared)
	last := mustLock(t, path, durable.Shared)

	if durable.TryUpgrade(first) {
		t.Error("the first holder upgraded while another one had the lock")
	}
	if !durable.TryUpgrade(last) {
		t.Error("the last holder could not upgrade")
	}
}

func TestLock_DoesNotFollowSymlink(t *testing.T) {
	target := filepath.Join(t.TempDir(), "target")
	link := filepath.Join(t.TempDir(), "lock")
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}

	if _, err := durable.Lock(t.Context(), link, 0); err == nil {
		t.Error("Lock accepted a link")
	}
	if _, err := durable.LockAs(t.Context(), link, durable.Shared, 0); err == nil {
		t.Error("LockAs accepted a link")
	}
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) {
		t.Error("the target of the link was created")
	}
}

func TestLock_CreatesDirectoryUnlikeLockAs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "deleted", "lock")
	if _, err := durable.LockAs(t.Context(), path, durable.Exclusive, 0); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("LockAs returned %v, want %v", err, fs.ErrNotExist)
	}

	lock, err := durable.Lock(t.Context(), path, 0)
	if err != nil {
		t.Errorf("Lock returned %v, want no error", err)
	}
	_ = lock.Close()
}
