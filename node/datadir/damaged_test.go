package datadir

import (
	"os"
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

// A recovery replaces a key only if the error says that it is damaged.
func TestIsDamaged_CoversEachFlippedBitOfNodeKey(t *testing.T) {
	d := check.Must(Open(fsmtest.New(1, 1).DataDir(t, "a", 0)))
	want := d.NodeKey.Public()
	text := check.Must(os.ReadFile(d.Path(FileNodeKey)))

	for bit := range 8 * len(text) {
		text[bit/8] ^= 1 << (bit % 8)
		check.NoError(t, os.WriteFile(d.Path(FileNodeKey), text, 0o600))
		text[bit/8] ^= 1 << (bit % 8)

		if err := d.loadNodeKey(); err == nil {
			check.Equal(t, d.NodeKey.Public(), want)
		} else if !IsDamaged(err) {
			t.Errorf("with bit %d flipped: %v, want an error that reports damage", bit, err)
		}
	}
}
