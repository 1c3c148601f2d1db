package ledgercmd

import (
	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/sdk/go/client"
)

// warnOfPrunedCalls says what an erasure misses on a node that has pruned. Only the call index knows conversations
// and copies, and it has no pruned calls, although the archive still has their texts.
func warnOfPrunedCalls(cmd *cobra.Command, region *client.Client) {
	// If the node does not respond, the following requests report that.
	status, err := region.Status(cmd.Context())
	if err != nil || status.Ledger.First == 0 {
		return
	}

	cli.Note(cmd, "warning: the calls before entry %d are pruned, so erase does not find them by call or "+
		"conversation, nor the copies of their arguments. These stay in the archive: list them with "+
		"`bizra ledger audit`, and erase them by SHA-256.", status.Ledger.First)
}
