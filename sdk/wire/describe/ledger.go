package describe

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// Entries formats a count of ledger entries, as in "3 entries".
func Entries(n int64) string { return format.Count(n, "entry", "entries") }

// Parent describes how much of a ledger is anchored in its parent federation.
func Parent(p *wire.ParentStatus) string {
	anchored := int64(0)
	if p.Anchor != nil {
		anchored = p.Anchor.Size
	}
	text := fmt.Sprintf("%s anchored in %s as %s, %d at the root",
		Entries(anchored), cmp.Or(p.OriginLine, strings.Join(p.URLs, ", ")), p.Name, p.RootSize)
	if p.Error != "" {
		text += "; NOT ANCHORING: " + p.Error
	}
	return text
}

// Finality describes the finality of a receipt's entry.
func Finality(r *outcome.Receipt) string {
	if r.Index == nil {
		return "none: not recorded in the ledger"
	}

	where := "stored on a majority of voters in region " + r.Region
	switch r.Finality {
	case outcome.FinalityAttested:
		where = "replayed and signed by a quorum of regions"
	case wire.FinalityRoot:
		where = "attested and anchored up to the root federation"
	}

	text := r.Finality + ": " + where
	if r.Verdict == outcome.Held {
		text = fmt.Sprintf("%s: region %s has recorded that the call is held", r.Finality, r.Region)
	} else if !r.Accepted() {
		text = fmt.Sprintf("%s: region %s has recorded the denial", r.Finality, r.Region)
	}
	if r.Repeated {
		text += "; duplicate of an earlier submission"
	}
	return text
}
