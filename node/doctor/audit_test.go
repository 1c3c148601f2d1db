package doctor

import (
	"math"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

func TestCheckScratch_RefusesLedgerLargerThanDisk(t *testing.T) {
	check.NoError(t, CheckScratch(1))
	if CheckScratch(math.MaxInt64/scratchBytesPerEntry) == nil {
		t.Error("a replay of 8 EiB fits in the temporary directory")
	}
}
