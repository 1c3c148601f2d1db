package merkle_test

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/protocol/merkle"
)

func TestProofChecks_RejectOutOfRangeSizes(t *testing.T) {
	for _, n := range [][2]int64{
		{-1, 1},
		{1, 1},
		{5, 1},
		{0, 0},
		{0, -1},
		{0, merkle.SizeMax + 1},
		{1 << 62, 1<<63 - 1},
		{0, 1<<63 - 1},
	} {
		if err := merkle.CheckInclusion(nil, n[1], merkle.Hash{}, n[0], merkle.Hash{}); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("inclusion of %d in %d: %v", n[0], n[1], err)
		}
	}

	for _, n := range [][2]int64{{-1, 1}, {2, 1}, {0, -1}, {1, merkle.SizeMax + 1}, {1<<62 + 1, 1<<63 - 1}} {
		if err := merkle.CheckConsistency(nil, n[1], merkle.Hash{}, n[0], merkle.Hash{}); !errors.Is(err, merkle.ErrOutOfRange) {
			t.Errorf("consistency of %d with %d: %v", n[0], n[1], err)
		}
	}

	if err := merkle.CheckConsistency(nil, 0, merkle.Hash{}, 0, merkle.EmptyRoot()); err == nil {
		t.Error("an empty tree may have another root")
	}
}
