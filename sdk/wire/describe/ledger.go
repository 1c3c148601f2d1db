package describe

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Entries returns a number of ledger entries with its noun.
func Entries(n int64) string { return format.Count(n, "entry", "entries") }

// Parent says how far a ledger is anchored in its parent federation.
func Parent(p *wire.ParentStatus) string {
	anchored := int64(0)
	if p.Anchor != nil {
		anchored = p.Anchor.Size
	}
	text := fmt.Sprintf("%s anchored in %s as %s, %d at the root",
		Entries(anchored), cmp.Or(p.Origin, strings.Join(p.URLs, ", ")), p.Name, p.RootSize)
	if p.Error != "" {
		text += "; NOT ANCHORING: " + p.Error
	}
	return text
}

// Finality says how final the entry of a receipt is.
func Finality(r *outcome.Receipt) string {
	if r.Index == nil {
		return "none: the ledger has no entry for it"
	}

	where := "on a majority of the disks of region " + r.Region
	switch r.Finality {
	case outcome.FinalityAttested:
		where = "replayed and signed by a quorum of the regions"
	case wire.FinalityRoot:
		where = "attested, and anchored up to the root of the tree"
	}

	text := r.Finality + ": " + where
	if !r.Accepted() {
		text = fmt.Sprintf("%s: region %s has recorded the denial", r.Finality, r.Region)
	}
	if r.Repeated {
		text += "; this repeats an earlier submission"
	}
	return text
}
