package world

import (
	"errors"
	"os"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/bizra/bizra/test/kit/check"
)

// TestMount_WritesNothingAfterCrash checks that the goroutines of a crashed node, which still run, cannot change its disk.
func TestMount_WritesNothingAfterCrash(t *testing.T) {
	dir := t.TempDir()
	m := &mount{disk: newDisk()}
	log := &raftLog{m.disk.log, m, &Node{}}
	check.NoError(t, log.StoreLog(&raft.Log{Index: 1}), log.SetUint64([]byte("term"), 1))

	m.dead.Store(true)
	_, openErr := m.open(dir)
	for operation, err := range map[string]error{
		"open a state":   openErr,
		"remove a state": m.remove(dir),
		"append":         log.StoreLog(&raft.Log{Index: 2}),
		"truncate":       log.DeleteRange(1, 1),
		"vote":           log.Set([]byte("vote"), []byte("b")),
		"set the term":   log.SetUint64([]byte("term"), 2),
	} {
		if !errors.Is(err, errCrashed) {
			t.Errorf("%s: got %v, want %v", operation, err, errCrashed)
		}
	}

	last, term := check.Must(log.LastIndex()), check.Must(log.GetUint64([]byte("term")))
	if _, err := os.Stat(dir); err != nil || last != 1 || term != 1 {
		t.Errorf("the last index is %d, the term %d, and the state's directory gives %v; want no change", last, term, err)
	}
}
