package pool

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/bizra/bizra/test/kit/check"
)

func TestBook_ReportsDamage(t *testing.T) {
	dir := t.TempDir()
	accounts := &book{path: filepath.Join(dir, fileEarnings)}
	const key = keyAccount + "acme"
	check.NoError(t, accounts.transact(func(records *bbolt.Bucket) error { return records.Put([]byte(key), []byte("{")) }))

	// A damaged account must not begin again at zero.
	editErr := accounts.transact(func(records *bbolt.Bucket) error {
		return updateRecord(records, key, func(*Earning) error { return nil })
	})
	_, readErr := ReadEarnings(dir)
	for _, err := range []error{editErr, readErr} {
		if err == nil || !strings.Contains(err.Error(), "failed to read record") {
			t.Errorf("with a damaged record: %v, want an error about it", err)
		}
	}

	check.NoError(t, os.WriteFile(accounts.path, []byte("garbage"), 0o600))
	if _, err := ReadEarnings(dir); err == nil || !strings.Contains(err.Error(), "failed to open "+accounts.path) {
		t.Errorf("with a damaged file: %v, want an error that names it", err)
	}
}
