package merkle_test

import (
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/protocol/merkle"
)

// An inclusion proof ties an entry to the root in a checkpoint.
func ExampleCheckInclusion() {
	// In a ledger of two entries, the proof of one is the leaf hash of the other.
	first := merkle.LeafHash([]byte("first"))
	second := merkle.LeafHash([]byte("second"))
	root := tlog.NodeHash(first, second)
	proof := []merkle.Hash{second}

	fmt.Println(merkle.CheckInclusion(proof, 2, root, 0, first) == nil)
	fmt.Println(merkle.CheckInclusion(proof, 2, root, 0, merkle.LeafHash([]byte("forged"))) == nil)
	// Output:
	// true
	// false
}
