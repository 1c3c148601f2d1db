package snapshot

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDir_RederiveStartsAtOldestSnapshot(t *testing.T) {
	o := newOriginWithHistory(t)
	older := o.certify()[0]
	check.NoError(t, o.Prune(t.Context(), older.First()))

	result, err := o.dir.Rederive(t.Context(), o.st, newStore(), o.cfg, ignoreProgress)
	if err != nil || result.From != older.Size || result.From == o.Size() || result.Sessions != 4 {
		t.Fatalf("got %+v, %v; want four sessions, executed from entry %d on", result, err, older.Size)
	}

	result, err = NewDir(t.TempDir()).Rederive(t.Context(), o.st, newStore(), o.cfg, ignoreProgress)
	if err != nil || result.From != o.Size() {
		t.Errorf("without a snapshot: got %+v, %v; want it to say that nothing was executed", result, err)
	}

	wrongEntry := binary.BigEndian.AppendUint64(nil, uint64(o.Size()-1))
	for _, damage := range []store.Write{
		{Key: []byte("Nlong"), Value: wrongEntry},
		{Key: []byte("Nlong"), Delete: true},
		{Key: []byte("Sagent/alice"), Delete: true},
	} {
		damaged, err := o.st.Clone()
		check.NoError(t, err, damaged.Commit([]store.Write{damage}))
		if _, err := o.dir.Rederive(t.Context(), damaged, newStore(), o.cfg, ignoreProgress); !errors.Is(err, fsm.ErrDiverged) {
			t.Errorf("with a damaged record %q: got %v, want ErrDiverged", damage.Key, err)
		}
	}
}
