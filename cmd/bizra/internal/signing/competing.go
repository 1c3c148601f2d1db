package signing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	approvalDelay   = 5 * time.Second // until a node has seen an approval in another region
	adoptionTimeout = 20 * time.Second
	adoptionPoll    = 200 * time.Millisecond
)

// CheckCompetingProposals returns an error if the regions adopt another successor of was than next, which would discard
// the changes in next. It waits for that adoption, so that the user can repeat the command at once. Proposals that
// still lack approvals only get a note, because nobody may ever approve them.
//
// If a command changes nothing, next is the same document as was.
func CheckCompetingProposals(cmd *cobra.Command, region *client.Client, was, next *federation.Document) error {
	if len(was.Regions) == 1 {
		return nil // the region refuses a document that does not follow its active one
	}

	ctx := cmd.Context()
	own := fmt.Sprintf("%x", next.Digest())
	for began := time.Now(); ; {
		status, err := region.FederationStatus(ctx)
		if err != nil {
			return err
		}
		if status.Version > was.Version {
			return operate.CheckAdopted(ctx, region, next)
		}

		others := slices.DeleteFunc(status.Proposals, func(p wire.Proposal) bool { return p.Digest == own })
		winner := findWinner(status.Regions, others, own)
		waited := time.Since(began)
		switch {
		case winner == "" && (len(others) == 0 || waited > approvalDelay):
			noteCompetitors(cmd, others)
			return nil
		case waited > adoptionTimeout:
			return checkStalledWinner(ctx, region, winner, was, next)
		}

		if err := periodic.Sleep(ctx, adoptionPoll); err != nil {
			return err
		}
	}
}

// findWinner returns the digest of a document other than own that needs no further approval, or "".
func findWinner(regions []wire.FederationRegion, others []wire.Proposal, own string) string {
	for _, r := range regions {
		if r.Committed != "" && r.Committed != own {
			return r.Committed
		}
	}
	for _, p := range others {
		if len(p.Waits) == 0 && p.Refused == "" {
			return p.Digest
		}
	}
	return ""
}

// checkStalledWinner returns an error for an approved document that the regions have not adopted in time, unless
// operators must be able to replace it: regions may never vote for an invalid document or a readmission, and a
// readmission may be what lets them vote again.
func checkStalledWinner(
	ctx context.Context, region *client.Client, digest string, was, next *federation.Document,
) error {
	winner, err := operate.DocumentByDigest(ctx, region, digest)
	if err != nil {
		return err
	}
	if was.CheckSuccessor(winner) != nil || winner.Readmitted() != nil || next.Readmitted() != nil {
		return nil //nolint:nilerr // the error is about the other document
	}
	return fmt.Errorf("nothing was changed, because document %.8s has all its approvals and is awaiting adoption: "+
		"check its progress with `bizra federation show`, and run this command again once it is active", digest)
}

func noteCompetitors(cmd *cobra.Command, others []wire.Proposal) {
	for _, p := range others {
		cli.Note(cmd, "Document %.8s is also proposed as version %d. The regions adopt only one document as that "+
			"version, so the changes in any other must then be proposed again.", p.Digest, p.Version)
	}
}
