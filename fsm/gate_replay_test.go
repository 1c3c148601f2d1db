package fsm

import "testing"

func TestNonceWindow_DropsOnlyOutsideWindow(t *testing.T) {
	const window = 1000
	for name, c := range map[string]struct {
		entries, millis int64 // between two nonces
		kept            bool
	}{
		"inside the window":      {1, 1, true},
		"after too much time":    {1, window, false},
		"after too many entries": {noncesMax, 1, false},
	} {
		n := newNonceWindow(0, 0)
		for i := range int64(3) {
			n.add(uint64(i), i*c.entries, (i+1)*c.millis, i*c.millis, window)
		}
		if _, kept := n.find(0); kept != c.kept {
			t.Errorf("%s: the first of three nonces is kept: %t, want %t", name, kept, c.kept)
		}
	}
}
