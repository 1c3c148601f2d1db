package recovery

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/consensus/mirrorfetch"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
)

// FetchReport is the result of [FetchAttested].
type FetchReport struct {
	EntriesBefore int64 `json:"entries_before"` // entries before the fetch
	Entries       int64 `json:"entries"`        // after it
	// Attested is the size of the longest verified certificate. Entries beyond Entries will be lost.
	Attested int64 `json:"attested"`
	// Forked is true if the ledger contradicts a certificate.
	Forked bool `json:"forked,omitempty"`
	// The entries from GapFrom to before GapTo were pruned by the mirrors. The state has their effects.
	GapFrom int64 `json:"gap_from,omitempty"`
	GapTo   int64 `json:"gap_to,omitempty"`
	// Uncompared is true if they have also pruned the hashes that would prove that they continue the ledger.
	Uncompared bool `json:"uncompared,omitempty"`

	Regions []MirrorReport `json:"regions,omitempty"`
}

// MirrorReport describes another region's mirror.
type MirrorReport struct {
	Region   string `json:"region"`
	Attested int64  `json:"attested"`          // size of its longest verified certificate
	Unknown  bool   `json:"unknown,omitempty"` // it may have a longer one
	Problem  string `json:"problem,omitempty"` // why it has not helped; it may quote that region
}

func newFetchReport(had int64, result *mirrorfetch.Result) FetchReport {
	report := FetchReport{
		EntriesBefore: had,
		Entries:       result.Entries,
		Attested:      result.Attested,
		Forked:        result.Forked,
		GapFrom:       result.GapFrom,
		GapTo:         result.GapTo,
		Uncompared:    result.Uncompared,
	}
	for _, region := range result.Regions {
		report.Regions = append(report.Regions, MirrorReport{
			Region:   region.Name,
			Attested: region.Attested,
			Unknown:  region.IsUnknown(),
			Problem:  describeProblem(region),
		})
	}
	return report
}

func describeProblem(region mirrorfetch.Region) string {
	switch region.State {
	case mirrorfetch.Silent:
		if region.Problem == "" {
			return "none of its voters are known: specify one with --join"
		}
		return "no voter is responding; if they have moved, specify one with --join: " + region.Problem
	case mirrorfetch.Busy:
		return "its voters are too busy to respond"
	case mirrorfetch.ApprovalEnded:
		return "its approval was revoked or has expired"
	case mirrorfetch.Pending:
		return "none of its operators has approved the request"
	default:
		return region.Problem
	}
}

// Complete reports whether every other region was heard, and none has an attested entry that the ledger lacks.
func (r *FetchReport) Complete() bool {
	isUnknown := func(m MirrorReport) bool { return m.Unknown }
	return !r.Forked && r.Attested <= r.Entries && !slices.ContainsFunc(r.Regions, isUnknown)
}

// Lines describes the report in sentences, for the operator who decides whether to continue.
func (r *FetchReport) Lines() (lines []string) {
	add := func(applies bool, text string, args ...any) {
		if applies {
			lines = append(lines, fmt.Sprintf(text, args...))
		}
	}

	fetched := r.Entries - r.EntriesBefore - (r.GapTo - r.GapFrom)
	add(fetched > 0, "Fetched %s from other regions. Attachments are not included because mirrors do not store them.",
		formatAttestedEntries(fetched))
	add(r.GapTo > 0, "The mirrors have pruned entries %d to %d. The state includes their effects, but no "+
		"new bundle can "+
		"prove them. Keep the old backup and start a new one in an empty directory.", r.GapFrom, r.GapTo-1)
	add(r.Uncompared, "The first %d entries could not be compared with the attested ledger because its hashes were "+
		"pruned. The region continues from the attested state. Its memories and other permanent entries do match.",
		r.EntriesBefore)

	add(r.Forked, "LOST: this ledger conflicts with certificates held by other regions, which cover up to %d entries. "+
		"To keep those entries, recover from a backup instead.", r.Attested)
	add(!r.Forked && r.Attested > r.Entries, "LOST: %s from entry %d onward, which other regions have.",
		formatAttestedEntries(r.Attested-r.Entries), r.Entries)

	for _, mirror := range r.Regions {
		add(mirror.Unknown, "Region %s may have additional attested entries, which would be lost: %s.",
			mirror.Region, mirror.Problem)
		add(!mirror.Unknown && mirror.Problem != "", "Region %s has %s, but %s.",
			mirror.Region, formatAttestedEntries(mirror.Attested), mirror.Problem)
	}

	add(r.Complete() && len(r.Regions) > 0, "No other region has additional attested entries.")
	return lines
}

func formatAttestedEntries(count int64) string {
	return format.Count(count, "attested entry", "attested entries")
}

// fetchProgress tells the operator what a fetch waits for, whenever that changes.
type fetchProgress struct {
	notef   func(format string, args ...any)
	key     federation.Key
	keyPath string

	states  map[string]mirrorfetch.State // by region
	pending []string                     // regions, as of the last note
}

func (n *fetchProgress) update(result mirrorfetch.Result) {
	var pending []string
	states := map[string]mirrorfetch.State{}
	for _, region := range result.Regions {
		states[region.Name] = region.State
		if was, known := n.states[region.Name]; !known || was != region.State {
			n.noteChange(region)
		}
		if region.State == mirrorfetch.Pending {
			pending = append(pending, region.Name)
		}
	}
	n.states = states

	isNew := func(name string) bool { return !slices.Contains(n.pending, name) }
	if slices.ContainsFunc(pending, isNew) {
		n.pending = pending
		n.notef("Other regions have %s missing from this ledger. Ask an operator of one of those regions "+
			"(%s) to run:\n\n  %s\n\n"+
			"To continue without these entries, interrupt this command and rerun it with --timeout 1s.",
			formatAttestedEntries(result.Attested-result.Entries), strings.Join(pending, ", "),
			format.Command("bizra access accept "+connect.Fingerprint(n.key)))
	}
}

func (n *fetchProgress) noteChange(region mirrorfetch.Region) {
	switch region.State {
	case mirrorfetch.Silent, mirrorfetch.Failed:
		n.notef("Region %s: %s.", region.Name, describeProblem(region))
	case mirrorfetch.Busy:
		n.notef("Region %s: %s. This command keeps trying. To continue without that region, interrupt it and rerun "+
			"it with --timeout 1s.", region.Name, describeProblem(region))
	case mirrorfetch.ApprovalEnded:
		n.notef("Region %s: %s. To send a new request, delete %s and rerun this command.",
			region.Name, describeProblem(region), n.keyPath)
	case mirrorfetch.Pruned:
		n.notef("Region %s has approved but has pruned the next entries. Its snapshot will be used unless "+
			"another region serves them.", region.Name)
	case mirrorfetch.Serving:
		n.notef("Region %s has approved.", region.Name)
	case mirrorfetch.NothingNew, mirrorfetch.Pending:
	}
}
