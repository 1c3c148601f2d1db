package fsm

import (
	"testing"

	"pgregory.net/rapid"
)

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

// TestNonceWindow_IsBoundedAndComplete: for any times between entries, the replay window has every nonce that it needs,
// and not many more.
func TestNonceWindow_IsBoundedAndComplete(t *testing.T) {
	const window = 1000
	rotated := 0
	rapid.Check(t, func(t *rapid.T) {
		n := newNonceWindow(0, 0)
		times := []int64{1}
		for index := int64(1); index < 300; index++ {
			before := times[index-1]
			now := before + rapid.SampledFrom([]int64{0, 1, 10, 100, 900, 5000}).Draw(t, "pause")
			times = append(times, now)
			from := n.young.firstIndex
			n.add(uint64(index), index, now, before, window)
			if n.young.firstIndex != from {
				rotated++
			}

			for i := index; i > 0; i-- {
				at, found := n.find(uint64(i))
				if now-times[i] < window && (!found || at != i) {
					t.Fatalf("after entry %d the nonce of entry %d, %d ms before, is %d, %v",
						index, i, now-times[i], at, found)
				}
				if times[i] > n.old.startMillis && !found {
					t.Fatalf("after entry %d the nonce of entry %d is missing, though all after %d ms are said to be there",
						index, i, n.old.startMillis)
				}
			}

			if held := len(n.young.entryByNonce) + len(n.old.entryByNonce); held > 2 && now-times[n.old.firstIndex] > 3*window+5000*2 && n.old.firstIndex > 0 {
				t.Fatalf("%d nonces are held, the first of %d ms before", held, now-times[n.old.firstIndex])
			}
		}
	})

	if rotated == 0 {
		t.Error("nothing was dropped")
	}
}
