package gossip

import (
	"bytes"
	"testing"
)

func FuzzFrame(f *testing.F) {
	f.Add(encodeFrame(0, []byte("x")))
	f.Add([]byte{frameVersion, 255})
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, data []byte) {
		payload, err := decodeFrame(data)
		if err == nil && (len(payload) == 0 || !bytes.Equal(encodeFrame(data[1], payload), data)) {
			t.Errorf("%x was read as %x", data, payload)
		}
	})
}
