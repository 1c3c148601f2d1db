package pebblestore

import (
	"testing"
)

func TestNextSegmentSize_BoundsSegmentCount(t *testing.T) {
	for _, test := range []struct {
		name        string
		bytes, most int64
		burst       bool
	}{
		{"60 million entries", 160 << 30, 3300, false},
		{"unsynced, and therefore open", 2 * unflushedBytesMax, 45, true},
	} {
		var count, unsynced int64
		for held := int64(0); held < test.bytes; count++ {
			held += nextSegmentSize(held, unsynced)
			if test.burst {
				unsynced = held
			}
		}
		if count > test.most {
			t.Errorf("%s: %d segments, want at most %d", test.name, count, test.most)
		}
	}
}
