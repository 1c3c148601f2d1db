package documents_test

import (
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/fsm/store"
)

// A store with altered documents fails the check.
func TestCheck_DetectsAlteredRecords(t *testing.T) {
	for _, prefix := range []byte{'B', 'F'} {
		r := fsmrig.New(t, fsmtest.New(1, 3))
		r.Adopt(r.Fed.Next(fsmtest.Stricter))
		first := r.Records(string(prefix))[0]
		key, value := first.Key, first.Value
		value[len(value)/2] ^= 1
		if err := r.Store.Commit([]store.Write{{Key: key, Value: value}}); err != nil {
			t.Fatal(err)
		}
		if err := fsm.Check(t.Context(), r.Store, fsm.Config{Region: "a"}, func(string, int64, int64) {}); err == nil {
			t.Errorf("a touched record under %q passed", prefix)
		}
	}
}
