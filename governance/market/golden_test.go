package market_test

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"
)

// goldenRecords is the SHA-256 of all records after 3,000 steps. It must be the same on every processor.
const goldenRecords = "ea6ffc0d96b382075a5a84dc3b81d518e070a0aa93be4e65fc61fce0b1e85739"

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

	seen.requireSeen(t, "epoch", "market.Issue", "market.Buy", "market.Reassess", "revoked", "recall")
	if sum := sha256.Sum256([]byte(fmt.Sprintf("%s%d", tm.dump(t), tm.HighestGini()))); hex.EncodeToString(sum[:]) != goldenRecords {
		t.Errorf("the records have hash %x, want %s", sum, goldenRecords)
	}
}
