package ledgercmd

import (
	"context"
	"fmt"

	"github.com/bizra/bizra/sdk/go/client"
)

// checkNotPruned returns an error unless the node has the whole ledger. Only the call index knows conversations and
// copies, and it has no pruned calls, although the archive still has their attachments. Even a call in the index may
// have an earlier attempt that is pruned.
//
// Call it after the search for copies, because the node may prune during that.
func (opts *eraseOptions) checkNotPruned(ctx context.Context, region *client.Client) error {
	if opts.Token != "" {
		region = region.WithToken(opts.Token)
	}

	status, err := region.Status(ctx)
	if err != nil {
		return fmt.Errorf("cannot determine whether the node has pruned calls, which this command would miss: %w", err)
	}
	if status.Ledger.First == 0 {
		return nil
	}

	return fmt.Errorf("arguments may remain in the archive: entries before %d are pruned and were not searched for "+
		"calls, conversations or copies.\nRun the backup, search for remaining data with `bizra ledger audit --text "+
		"WORD`, and erase it by SHA-256. See \"Erase a pruned call\" in docs/guides/retention.md", status.Ledger.First)
}
