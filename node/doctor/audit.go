package doctor

import (
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/consensus/region"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/sdk/wire"
)

// scratchBytesPerEntry is about twice what a replay needs, because the voter may use the same disk.
const scratchBytesPerEntry = 2 << 10

// CheckSpareVoter returns an error unless the region is healthy, and would keep its quorum without the node.
func CheckSpareVoter(status *wire.Status) error {
	for _, found := range status.Findings {
		if found.Severity == wire.SeverityFault || found.Severity == wire.SeverityUnknown {
			return fmt.Errorf("its status says %q. Resolve that, and run the audit again", found.Text)
		}
	}

	var voters, others int
	for _, v := range status.Voters {
		if v.Suffrage != wire.RoleVoter {
			continue
		}
		voters++
		if v.NodeKey != status.NodeKey && !v.Silent && !v.Leaving {
			others++
		}
	}
	if others <= voters/2 {
		return errors.New("the region has no quorum without it. Add or start a voter, and run the audit again")
	}
	return nil
}

// CheckScratch returns an error if replaying a number of entries could fill the temporary directory's disk.
func CheckScratch(entries int64) error {
	free, err := region.FreeSpace(os.TempDir())
	if need := entries * scratchBytesPerEntry; err == nil && free.Bytes < need {
		return fmt.Errorf("the audit needs %s in %s: free up space, or set TMPDIR", format.Bytes(need), os.TempDir())
	}
	return err
}
