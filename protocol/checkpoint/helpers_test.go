package checkpoint_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/checkpoint"
)

func newCheckpoint() *checkpoint.Checkpoint {
	return &checkpoint.Checkpoint{
		OriginLine: "test/a", Size: 7, Root: [32]byte{1}, State: [32]byte{2}, TimeMillis: 1_772_452_800_000,
		Document: 3, DocumentDigest: [32]byte{4},
	}
}

func mustSign(t testing.TB, c *checkpoint.Checkpoint) []byte {
	t.Helper()
	b, err := checkpoint.Sign(c, fsmtest.Key("a-log"))
	if err != nil {
		t.Fatal(err)
	}
	return b
}
