package pebblestore_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/fsm/store/pebblestore"
	"github.com/bizra/bizra/fsm/store/storetest"
	"github.com/bizra/bizra/test/kit/check"
)

// openWithBlockingDisk opens a store with write-behind. Each operation on a file of a series blocks until it receives
// its result from the channel disk.
func openWithBlockingDisk(t *testing.T, fs vfs.FS) (st *pebblestore.Store, disk chan error) {
	disk = make(chan error)
	opts := newOptions(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if strings.Contains(op.Path, "series-") {
			return <-disk
		}
		return nil
	})))
	opts.WriteBehind = true

	st, err := pebblestore.Open("/data/state", opts)
	check.NoError(t, err)
	check.NoError(t, st.Commit([]store.Write{{Key: []byte("changed"), Value: []byte("old")}, {Key: []byte("deleted")}}))
	return st, disk
}

func firstRecord() []byte { return storetest.Series()[0].AppendKey(nil, 0) }

func largeCommit() []store.Write {
	writes := []store.Write{
		{Key: firstRecord(), Value: []byte("new")},
		{Key: []byte("changed"), Value: []byte("new")},
		{Key: []byte("deleted"), Delete: true},
	}
	for len(writes) < pebblestore.WriteBehindWritesMin {
		writes = append(writes, store.Write{Key: fmt.Append(nil, "batch ", len(writes))})
	}
	return writes
}

func checkLargeCommit(t *testing.T, state store.Getter) {
	t.Helper()
	for _, key := range [][]byte{firstRecord(), []byte("changed")} {
		if got, err := state.Get(key); err != nil || string(got) != "new" {
			t.Errorf("key %q has %q (%v), want the new value", key, got, err)
		}
	}
	if _, err := state.Get([]byte("deleted")); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("reading the deleted key returned %v, want ErrNotFound", err)
	}
}

func TestWriteBehind_ReadsSeePendingCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := newCrashableMem()
		st, disk := openWithBlockingDisk(t, fs)
		writes := largeCommit()
		check.NoError(t, st.Commit(writes))
		clear(writes[1].Value) // the caller may reuse its slices
		checkLargeCommit(t, st)

		go func() {
			synctest.Wait()
			close(disk)
		}()
		snapshot, err := st.Snapshot()
		check.NoError(t, err)
		checkLargeCommit(t, snapshot)
		check.NoError(t, snapshot.Close(), st.Close())
	})
}

func TestWriteBehind_SyncCoversPendingCommit(t *testing.T) {
	fs := newCrashableMem()
	st, disk := openWithBlockingDisk(t, fs)
	check.NoError(t, st.Commit(largeCommit()))
	close(disk)
	check.NoError(t, st.Sync())

	crashed, err := openStore(fs.CrashClone(vfs.CrashCloneCfg{}), "/data/state")
	check.NoError(t, err)
	checkLargeCommit(t, crashed)
	check.NoError(t, crashed.Close(), st.Close())
}

func TestWriteBehind_FailedCommitFailsStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st, disk := openWithBlockingDisk(t, newCrashableMem())
		check.NoError(t, st.Commit(largeCommit()))

		go func() {
			synctest.Wait()
			disk <- errorfs.ErrInjected
			close(disk)
		}()
		_, errSnapshot := st.Snapshot()
		_, errGet := st.Get([]byte("changed"))

		for i, err := range []error{errSnapshot, errGet, st.Commit(largeCommit()), st.Sync(), st.Close()} {
			if !errors.Is(err, pebblestore.ErrFailed) {
				t.Errorf("call %d returned %v, want ErrFailed", i, err)
			}
		}
	})
}

func TestWriteBehind_SkipsIneligibleCommits(t *testing.T) {
	for name, writes := range map[string][]store.Write{
		"too few writes": largeCommit()[:pebblestore.WriteBehindWritesMin-1],
		"too many bytes": append(largeCommit(), store.Write{Key: []byte("batch"), Value: make([]byte, pebblestore.WriteBehindBytesMax)}),
		"a cut":          append(largeCommit(), store.Write{Key: firstRecord(), Cut: true}),
	} {
		st, disk := openWithBlockingDisk(t, newCrashableMem())
		go func() {
			disk <- errorfs.ErrInjected
			close(disk)
		}()

		if err := st.Commit(writes); !errors.Is(err, pebblestore.ErrFailed) {
			t.Errorf("%s: the commit returned %v, want the disk's failure", name, err)
		}
		_ = st.Close() // returns the same failure
	}
}
