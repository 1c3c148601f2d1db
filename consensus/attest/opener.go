package attest

import (
	"crypto/sha256"
	"slices"

	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/protocol/federation"
)

// openedMax is enough for the statements of a few rounds in a large federation.
const openedMax = 256

// NewOpener returns a function like [Open] that verifies a recent statement only once. A node checks a statement before
// it forwards it, again when it uses it, and may get it both by gossip and directly. It is safe for concurrent use.
func NewOpener() func(data []byte, doc *federation.Document) (*Statement, error) {
	opened := lru.New[[2][sha256.Size]byte, Statement](openedMax)

	return func(data []byte, doc *federation.Document) (*Statement, error) {
		key := [2][sha256.Size]byte{doc.Digest(), sha256.Sum256(data)}
		if known, isKnown := opened.Get(key); isKnown {
			return &known, nil
		}

		statement, err := Open(slices.Clone(data), doc) // the statement may refer to the bytes
		if err == nil {
			opened.Add(key, *statement)
		}
		return statement, err
	}
}
