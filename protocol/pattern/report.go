package pattern

import (
	"cmp"
	"slices"
	"time"

	"github.com/bizra/bizra/governance/ntu"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

// Report limits.
const (
	AroundWords       = 64 // words in a report on each side of the flagged call's target
	ReportBytesMax    = 4096
	ReportsMax        = 2000 // per search
	ConversationBytes = 8    // size of the hash that distinguishes the reports' sessions

	reportWordsMax = 4 * AroundWords // further words are not searched
)

// Thresholds for treating a passage as a pattern.
const (
	WordsMin    = 12
	SessionsMin = 4
	OwnersMin   = 2                  // distinct owners required for publication
	Lifetime    = 7 * 24 * time.Hour // after its last report
	PassagesMax = 16                 // per search; also the most that nodes retain per finder
)

// ReadReport validates the payload.data of pattern.report, by which a user flags a prompt injection, excluding the
// region. Errors are recorded in o. No field accepts free text, because the ledger cannot be erased.
func ReadReport(o *pci.Object) {
	if !pci.DecodeHex(make([]byte, ConversationBytes), o.Text("conversation", 2*ConversationBytes)) {
		o.Failf("data.conversation must be %d lowercase hexadecimal digits", 2*ConversationBytes)
	}

	text, _ := o.Any("text")
	if digest, ok := attachment.ParseDigest(text); !ok || digest.Length > ReportBytesMax {
		o.Failf("data.text must be the digest of an attachment of at most %d characters",
			ReportBytesMax)
	}
}

// Report is text that a user has flagged as a prompt injection.
type Report struct {
	Session    string // reports from the same session count once
	Owner      string // owner of the signer
	Text       string
	TimeMillis int64 // Unix milliseconds
}

// Passage is a sequence of words that multiple reports have in common.
type Passage struct {
	Name         string        `json:"name"`
	Words        int           `json:"words"`
	Reports      int           `json:"reports"` // one for each session
	Owners       int           `json:"owners"`
	LastMillis   int64         `json:"last_ms"` // time of the latest report, in Unix milliseconds
	Fingerprints []Fingerprint `json:"-"`       // sorted

	positions []ntu.Position
	state     ntu.State
}

// Pattern returns the passage, text that several reports of prompt injections share, as a pattern to publish to other
// nodes. It has only hashes of the text, and no region. Each report counts as one observation.
func (p *Passage) Pattern() Pattern {
	return Pattern{
		Name:         p.Name,
		Statement:    passageStatement(p.Fingerprints),
		Belief:       p.state.Belief,
		Entropy:      p.state.Entropy,
		Potential:    p.state.Potential,
		Observations: int64(p.Reports),
	}
}

// Known returns the passage, text that several reports of prompt injections share, in the form to scan for. It is for
// the machine whose own reports contain it, so a match requires approval (Asks).
func (p *Passage) Known(nowMillis int64) Known {
	return Known{
		Name:         p.Name,
		Reports:      int64(p.Reports),
		Asks:         true,
		UntilMillis:  min(p.LastMillis, nowMillis) + Lifetime.Milliseconds(),
		Fingerprints: p.Fingerprints,
	}
}

// Find returns the unexpired passages, or word sequences, that the latest [ReportsMax] reports of prompt injections
// have in common. Those reported by the most owners and sessions come first, and each needs ownersMin owners. It omits
// any passage that an earlier one already matches, so that variants do not crowd out other results.
func Find(reports []Report, ownersMin int, nowMillis int64) (found []Passage) {
	reports = slices.SortedStableFunc(slices.Values(reports), func(a, b Report) int {
		return cmp.Compare(a.TimeMillis, b.TimeMillis)
	})
	reports = reports[max(0, len(reports)-ReportsMax):]

	// A fingerprint is the hash of FingerprintWords consecutive words. Compute one for each position in each report.
	texts := make([]ntu.Text, len(reports))
	reportPrints := make([][]Fingerprint, len(reports))
	for i, report := range reports {
		words := slices.Collect(Words(report.Text[:min(len(report.Text), ReportBytesMax)]))
		texts[i] = ntu.Text{Source: report.Session, Words: words[:min(len(words), reportWordsMax)]}
		reportPrints[i] = slices.Collect(slidingFingerprints(slices.Values(texts[i].Words)))
	}

	repeats, _ := ntu.FindRepeats(texts, WordsMin, SessionsMin)
	covered := map[Fingerprint]bool{} // the fingerprints of the passages found so far
	for _, passage := range rankPassages(repeats, reports) {
		at := passage.positions[0]
		passagePrints := reportPrints[at.Text][at.Word:][:min(passage.Words-FingerprintWords+1, FingerprintsMax)]
		expired := passage.LastMillis+Lifetime.Milliseconds() <= nowMillis
		if expired || passage.Owners < ownersMin || len(found) == PassagesMax ||
			isAlreadyMatched(covered, passagePrints) {
			continue
		}

		// A passage that repeats one word has a single distinct fingerprint, too few to ever match.
		passage.Fingerprints = slices.Compact(slices.Sorted(slices.Values(passagePrints)))
		if len(passage.Fingerprints) < matchesMin {
			continue
		}

		for _, fingerprint := range passagePrints {
			covered[fingerprint] = true
		}
		passage.Name = passageName(passage.Fingerprints)
		passage.state = passageNTUState(passage.positions, len(reports))
		found = append(found, passage)
	}
	return found
}

// isAlreadyMatched reports whether enough of prints, the hashes of a passage's word windows, are in known for
// [Set.Match] to detect that passage already.
func isAlreadyMatched(known map[Fingerprint]bool, prints []Fingerprint) bool {
	var hits distinctHits
	return slices.ContainsFunc(prints, func(fingerprint Fingerprint) bool {
		return known[fingerprint] && hits.add(fingerprint)
	})
}

// rankPassages converts each repeat, a word sequence that recurs in reports of prompt injections, to a [Passage] with
// the number of distinct sessions and owners that reported it, and sorts them by owners, sessions and length, highest
// first. At most [reportWordsMax] repeats start at any word, so counting is linear in the number of words.
func rankPassages(repeats []ntu.Repeat, reports []Report) []Passage {
	passages := make([]Passage, len(repeats))
	lastCountedRepeat := make([]int, len(reports)) // per report: 1 + the index of the last repeat that counted it
	for i, repeat := range repeats {
		sessions := map[string]bool{}
		owners := map[string]bool{}
		passage := Passage{Words: repeat.Length, positions: repeat.Positions}
		for _, at := range repeat.Positions {
			if lastCountedRepeat[at.Text] == i+1 {
				continue
			}
			lastCountedRepeat[at.Text] = i + 1

			report := &reports[at.Text]
			sessions[report.Session] = true
			owners[report.Owner] = true
			passage.LastMillis = max(passage.LastMillis, report.TimeMillis)
		}

		passage.Reports = len(sessions)
		passage.Owners = len(owners)
		passages[i] = passage
	}

	slices.SortStableFunc(passages, func(a, b Passage) int {
		return cmp.Or(cmp.Compare(b.Owners, a.Owners), cmp.Compare(b.Reports, a.Reports), cmp.Compare(b.Words, a.Words))
	})
	return passages
}

// passageNTUState rates how consistently a passage of text occurs in the reports of prompt injections. It feeds each
// report in order to an NTU, a sliding-window filter: 1 if the report contains the passage, and 0 otherwise. The
// resulting state is published with the passage.
func passageNTUState(positions []ntu.Position, reportCount int) ntu.State {
	observations := make([]float64, reportCount)
	for _, at := range positions {
		observations[at.Text] = 1
	}

	unit, _ := ntu.New(ntu.Config{Window: ntu.WindowMax}) // the configuration is valid
	for _, observation := range observations {
		_, _ = unit.Observe(observation) // it is finite
	}
	return unit.State()
}
