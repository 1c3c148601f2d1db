package follow

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/bizra/bizra/protocol/entry"
)

// TestFrameCache_NeverConfusesForgedFrames gives each byte of a cached frame every other value. There are far more
// forgeries than slots, so some forgeries get the same slot as the genuine frame.
func TestFrameCache_NeverConfusesForgedFrames(t *testing.T) {
	var cache FrameCache
	genuine := mustEncode(t, &validFrames()[0])

	forgeries := [][]byte{mustEncode(t, nil)}
	for at := range genuine {
		for value := range 256 {
			forged := bytes.Clone(genuine)
			forged[at] = byte(value)
			forgeries = append(forgeries, forged)
		}
	}

	for _, forged := range forgeries {
		if _, err := cache.read(bytes.NewReader(genuine)); err != nil {
			t.Fatalf("read the genuine frame: %v", err)
		}

		got, err := cache.read(bytes.NewReader(forged))
		want, wantErr := readFrame(bytes.NewReader(forged))
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("reading %x through the cache gave the error %v, want %v", forged, err, wantErr)
		}
		if err == nil && !reflect.DeepEqual(got.frame, want) {
			t.Fatalf("reading %x through the cache gave %+v, want %+v", forged, got.frame, want)
		}
	}
}

// TestFrameCache_SeparatesVerifiedAndUnverifiedResults sends forged signatures to followers that trust their peer, and
// to others.
func TestFrameCache_SeparatesVerifiedAndUnverifiedResults(t *testing.T) {
	var cache FrameCache
	sent := mustEncode(t, &validFrames()[0])

	calls := 0
	open := func(entries [][]byte, verify bool) ([]*entry.Entry, int, error) {
		calls++
		if verify {
			return nil, 0, errSignature
		}
		return nil, len(entries), nil
	}

	for _, verify := range []bool{false, true, false, true} {
		shared, err := cache.read(bytes.NewReader(sent))
		if err != nil {
			t.Fatalf("read the frame: %v", err)
		}
		if refused := shared.parseOnce(open, verify).invalidErr != nil; refused != verify {
			t.Errorf("with verify = %v, refused = %v, want the same", verify, refused)
		}
	}
	if calls != 2 {
		t.Errorf("four followers opened the entries %d times, want 2", calls)
	}
}
