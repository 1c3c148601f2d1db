package market_test

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"
)

// goldenRecords is the SHA-256 of all records after 3,000 steps. It must be the same on every processor.
const goldenRecords = "85a5cd5009c1fdaf4f3ecc273bcf5f1918f32d57918396bc00c564bf548b55d1"

func TestGolden(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 0))
	tm := newTestMarket(t, rulesWithGPUs(64))
	seen := eventCounts{}
	for range 3000 {
		tm.now += r.Int64N(hour / 50)
		if tm.IsEpochDue(tm.now) {
			tm.settleAndCheck(t, seen)
		}
		owner := randomOwner(r)
		tm.applyAndCheck(t, seen, actorFor(owner), randomAction(r, tm, owner))
	}

	seen.requireSeen(t, "epoch", "market.Issue", "market.Buy", "market.Reassess", "revoked", "freed")
	if sum := sha256.Sum256([]byte(fmt.Sprintf("%s%d", tm.dump(t), tm.HighestInequality().Gate.Millionths()))); hex.EncodeToString(sum[:]) != goldenRecords {
		t.Errorf("the records have hash %x, want %s", sum, goldenRecords)
	}
}
