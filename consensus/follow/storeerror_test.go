package follow

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/bizra/bizra/fsm/store/pebblestore"
)

// A full or locked disk is a temporary error. A store that cannot be opened is discarded.
func TestWhichMirrorsAreDiscarded(t *testing.T) {
	for name, c := range map[string]struct {
		err     error
		discard bool
	}{
		"full":    {&fs.PathError{Op: "write", Err: syscall.ENOSPC}, false},
		"locked":  {fmt.Errorf("open: %w", pebblestore.ErrLocked), false},
		"missing": {&fs.PathError{Op: "open", Err: syscall.ENOENT}, true},
		"foreign": {pebblestore.ErrFormat, true},
		"corrupt": {errors.New("pebble: corruption"), true},
	} {
		if got := errors.Is(StoreError(c.err), ErrMirrorUnusable); got != c.discard || !errors.Is(StoreError(c.err), c.err) {
			t.Errorf("%s: discarded %v", name, got)
		}
	}
}
