package pattern

import (
	"slices"
	"time"

	"github.com/bizra/bizra/protocol/outcome"
)

const (
	// KnownTTL is how long a passage remains in use after its finder last published it.
	KnownTTL = 24 * time.Hour
	// WarningsMax is the maximum number of passages that [Select] accepts from sources other than the listed finders.
	WarningsMax = 64

	matchesMin = 2 // distinct known fingerprints that a text needs for a match
)

// Known is a passage to scan for. It contains no author-controlled text, so it is safe to show to an agent.
type Known struct {
	Name         string        `json:"name"`
	Region       string        `json:"region,omitempty"`  // "" if from this machine, a parent or a child
	Reports      int64         `json:"reports,omitempty"` // 0 if from a parent or a child
	Asks         bool          `json:"asks,omitempty"`    // a match requires approval; otherwise it only warns
	UntilMillis  int64         `json:"until_ms"`          // expiry, in Unix milliseconds
	Fingerprints []Fingerprint `json:"fingerprints"`
}

// Select returns the unexpired passages, which are known prompt injections to scan for, among the patterns that a node
// has received. finders lists the keys that the constitution trusts to report them. A match of their passages requires
// approval (Asks), while any other only warns.
func Select(patterns []outcome.Pattern, finders []string, nowMillis int64) (known []Known) {
	warnings := 0
	for i := range patterns {
		pattern := &patterns[i]
		passage := Known{
			Region:       pattern.Region,
			Reports:      pattern.Observations,
			Asks:         pattern.From == outcome.FromAgent && slices.Contains(finders, pattern.Key),
			UntilMillis:  publishedMillis(pattern, nowMillis) + KnownTTL.Milliseconds(),
			Fingerprints: ParseStatement(pattern.Statement),
		}
		if passage.Fingerprints == nil || passage.UntilMillis <= nowMillis {
			continue
		}

		// Cap only the warnings. Any agent can publish those, and a flood must not displace a finder's passages.
		if !passage.Asks {
			warnings++
		}
		if passage.Asks || warnings <= WarningsMax {
			// Derive the name instead of using the author's, because it is shown to agents.
			passage.Name = passageName(passage.Fingerprints)
			known = append(known, passage)
		}
	}
	return known
}

// publishedMillis returns when an agent signed a pattern, capped at nowMillis, or 0 if the timestamp is malformed.
func publishedMillis(pattern *outcome.Pattern, nowMillis int64) int64 {
	// The lists from a parent or a child have no timestamps, so their patterns are current for as long as they are
	// listed.
	if pattern.From != outcome.FromAgent {
		return nowMillis
	}

	signed, err := time.ParseInLocation(time.RFC3339Nano, pattern.Elevated, time.UTC)
	if err != nil {
		return 0
	}
	return min(signed.UnixMilli(), nowMillis)
}

// Set detects known passages. It is immutable and safe for concurrent use. A nil Set is empty.
type Set struct {
	// The two kinds have separate indexes, so that an unlisted author's pattern can neither shadow a finder's nor add
	// fingerprints to it.
	approvalIndex, warningIndex map[Fingerprint]*Known
}

// NewSet returns a detector for the known prompt injections (passages) that have not expired. It indexes them by
// fingerprint, the hash of a window of words. Those whose matches require approval (Asks) have their own index, so that
// a passage that only warns cannot shadow them.
func NewSet(known []Known, nowMillis int64) *Set {
	set := &Set{approvalIndex: map[Fingerprint]*Known{}, warningIndex: map[Fingerprint]*Known{}}
	for _, passage := range known {
		if passage.UntilMillis <= nowMillis {
			continue
		}

		index := set.warningIndex
		if passage.Asks {
			index = set.approvalIndex
		}

		// A fingerprint that several passages share points to the one with the most reports.
		for _, fingerprint := range passage.Fingerprints {
			if other := index[fingerprint]; other == nil || other.Reports < passage.Reports {
				index[fingerprint] = &passage
			}
		}
	}
	return set
}

// Match scans text for known prompt injections (passages). It reports whether the hashes of two windows of its words
// are known fingerprints, and returns the passage that the second belongs to. It prefers a passage that requires
// approval over one that only warns. It computes one SHA-256 hash per word and uses constant memory.
func (s *Set) Match(text string) (passage Known, found bool) {
	if s == nil || len(s.approvalIndex)+len(s.warningIndex) == 0 {
		return Known{}, false
	}

	var approvalHits, warningHits distinctHits
	for fingerprint := range slidingFingerprints(Words(text)) {
		if hit := s.approvalIndex[fingerprint]; hit != nil && approvalHits.add(fingerprint) {
			return *hit, true
		}

		// Keep scanning after a warning, because a match that requires approval may follow.
		if hit := s.warningIndex[fingerprint]; hit != nil && !found && warningHits.add(fingerprint) {
			passage = *hit
			found = true
		}
	}
	return passage, found
}

// distinctHits collects the distinct known fingerprints found in one text.
type distinctHits []Fingerprint

// add records a known fingerprint that was found in a text, and reports whether there are now enough distinct ones for
// a match.
func (h *distinctHits) add(hit Fingerprint) (enough bool) {
	if !slices.Contains(*h, hit) {
		*h = append(*h, hit)
	}
	return len(*h) >= matchesMin
}
