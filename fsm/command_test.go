package fsm

import (
	"fmt"
	"testing"
)

// TestEncodeCommand_KeepsItsBytes pins the format, which is in Raft's log and which voters of two releases exchange.
func TestEncodeCommand_KeepsItsBytes(t *testing.T) {
	for want, c := range map[string]command{
		"01840100f6f6":                   {Kind: kindProofs},
		"018401208040":                   {Kind: kindProofs, StampMillis: -1, Proofs: []sharedBytes{}, Payload: []byte{}},
		"0184011903e8834161f64043010203": {Kind: kindProofs, StampMillis: 1000, Proofs: []sharedBytes{{'a'}, nil, {}}, Payload: []byte{1, 2, 3}},
	} {
		if got := fmt.Sprintf("%x", encodeCommand(c)); got != want {
			t.Errorf("%+v is encoded as %s, want %s", c, got, want)
		}
	}
}
