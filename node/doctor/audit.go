package doctor

import (
	"fmt"
	"os"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/format"
)

// scratchBytesPerEntry is about twice what a replay needs, because the voter may use the same disk.
const scratchBytesPerEntry = 2 << 10

// CheckScratch returns an error if replaying a number of entries could fill the temporary directory's disk.
func CheckScratch(entries int64) error {
	free, err := region.FreeSpace(os.TempDir())
	if need := entries * scratchBytesPerEntry; err == nil && free.Bytes < need {
		return fmt.Errorf("the audit needs %s in %s: free up space, or set TMPDIR", format.Bytes(need), os.TempDir())
	}
	return err
}
