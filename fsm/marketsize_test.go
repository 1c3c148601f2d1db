package fsm_test

import (
	"math"
	"strings"
	"testing"

	"github.com/fxamacker/cbor/v2"

	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/market"
)

// TestEpoch_FitsInOneCommit: in the worst epoch, every record of the largest market changes. Each is written once, and
// marked once as pending for the commitment. A proof's own writes are small in comparison.
func TestEpoch_FitsInOneCommit(t *testing.T) {
	const keyMax = 32 // beside an owner: the names of the records
	size := func(v any) int64 {
		b, err := cbor.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		return int64(len(b))
	}

	owner := strings.Repeat("x", market.OwnerBytesMax)
	numbers := make([]int64, market.LicensesTotalMax/market.HoldersMax)
	for i := range numbers {
		numbers[i] = math.MaxInt64
	}

	var units [market.ResourceCount]int64
	for i := range units {
		units[i] = market.LicensesMax * market.QuantityMax
	}

	holder := size(market.Holder{
		Owner:       owner,
		Balance:     math.MaxInt64,
		Value:       math.MaxInt64,
		Units:       units,
		TaxedMillis: math.MaxInt64,
		Licenses:    numbers,
	})

	license := size(market.License{
		Number: math.MaxInt64, Owner: owner, Resource: math.MaxUint8, Quantity: math.MaxInt64, Price: math.MaxInt64,
		Raise: math.MaxInt64, IssuedMillis: math.MaxInt64, DeclaredMillis: math.MaxInt64,
	})
	all := market.HoldersMax*(holder+2*(keyMax+market.OwnerBytesMax)) + market.LicensesTotalMax*(license+2*keyMax)
	t.Logf("at most %d MiB of %d", all>>20, store.CommitBytesMax>>20)
	if all > store.CommitBytesMax*9/10 {
		t.Errorf("an epoch may write %d bytes, and a commit takes %d", all, store.CommitBytesMax)
	}
}
