package attester

import (
	"bytes"
	"testing"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/test/kit/check"
)

func FuzzDirectMessage(f *testing.F) {
	var seed bytes.Buffer
	check.NoError(f, p2p.WriteMessage(&seed, DirectBytesMax, &DirectMessage{Region: "b", Message: []byte{1, 2}}))
	f.Add(seed.Bytes())

	f.Fuzz(func(t *testing.T, stream []byte) {
		var frame DirectMessage
		if err := p2p.ReadMessage(bytes.NewReader(stream), DirectBytesMax, &frame); err != nil {
			return
		}

		if size := len(frame.Region) + len(frame.Message); size > DirectBytesMax {
			t.Errorf("read a frame of %d bytes, want at most %d", size, DirectBytesMax)
		}
		_, _ = attest.DecodeMessage(frame.Message) // must not panic
	})
}
