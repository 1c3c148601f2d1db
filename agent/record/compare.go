package record

import (
	"cmp"
	"encoding/json"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/outbox"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// A proof has a digest of the call's first line in the log, so a later change of that line can be detected.

const logDigestDigits = 32

// logDigest returns a keyed digest of what the log said about a call before it ran, or "" if the line is malformed.
func logDigest(active *settings.Settings, line *store.LogLine) string {
	var fields map[string]json.RawMessage
	if json.Unmarshal(line.First(), &fields) != nil {
		return ""
	}

	// The proof was signed before the region denied the call, so restore the ruling that it covers.
	if submitted, overruled := fields["overruled"]; overruled {
		for _, name := range [...]string{"overruled", "decision", "rule", "message", "part"} {
			delete(fields, name)
		}

		var ruling store.Ruling
		if json.Unmarshal(submitted, &ruling) != nil || json.Unmarshal(homefile.Encode(ruling), &fields) != nil {
			return ""
		}
	}

	// These are not known yet when the proof is made.
	for _, name := range [...]string{
		"waiting", "awaits", "took_us", "approval", "approver", "approved_by", "standing", "proofs", "error",
		"seal",
	} {
		delete(fields, name)
	}
	return active.KeyedDigest("log", string(homefile.Marshal(fields)))[:logDigestDigits]
}

// extendLogDigest returns a digest that covers ran as well. It returns the result of [logDigest] itself if ran is nil.
func extendLogDigest(active *settings.Settings, digest string, ran *store.Rewrite) string {
	if ran == nil {
		return digest
	}
	return active.KeyedDigest("log", digest+string(homefile.Marshal(ran)))[:logDigestDigits]
}

// LogFacts has the facts about a log record that a proof contains.
type LogFacts struct {
	ID       string // of the record
	At       string // time of the call
	homeID   string // beginning of the session's name, which differs between homes
	Digest   string // see [logDigest]
	Result   string // "" if the proof has none
	Prompt   bool   // the call was left to the agent CLI's prompt
	response string // see [ResponseDigest]

	Verdict outcome.Verdict // of the proof's entry; [ReadLogFacts] does not know it

	lacksSignedApproval bool // it records a call that neither used a signed approval nor waited for one
}

// ReadLogFacts extracts what a proof's data says about a log record. The ID is "" if the proof refers to none.
func ReadLogFacts(data pci.Value) LogFacts {
	meta := wire.ReadCallMeta(data)
	homeID, _, _ := strings.Cut(strings.TrimPrefix(data.At("session").String(), "hook-"), "-")

	// A stand-in, which the outbox submits in place of a rejected step, has the prompt approval in its meta.
	approvalID := data.At("approval").String()
	isPrompted := approvalID == outcome.ApprovalPrompt || meta.Approval == outcome.ApprovalPrompt
	hasSignedApproval := approvalID != "" && !isPrompted
	_, isCall := data.Get("effects")

	return LogFacts{
		ID:                  meta.Log.ID,
		At:                  meta.At,
		homeID:              homeID,
		Digest:              meta.Log.Digest,
		Result:              outbox.ResultIn(&meta),
		Prompt:              isPrompted || meta.Verdict == wire.VerdictPrompted,
		response:            meta.Response,
		lacksSignedApproval: isCall && !hasSignedApproval && meta.Awaits == "",
	}
}

// mayHaveRun reports whether the proof has a result, other than that its call did not run.
func (l LogFacts) mayHaveRun() bool {
	return l.Result != "" && l.Result != outbox.ResultNone && l.Result != store.ResultBlocked
}

// Compare returns the name of the first part of a log record that differs from its proof, or "" if they agree.
func (r *Recorder) Compare(record *store.LogLine, proof LogFacts) string {
	return r.summarize(record).compare(proof)
}

// recordSummary has what a proof can confirm of a log record. It is a small part of that.
type recordSummary struct {
	id, at, digest, approval, result string
	response                         string // see [ResponseDigest]
	verdicts                         []outcome.Verdict
	isOverruled, isDenied, hasError  bool
	needsOrder                       bool // see [NeedsOrder]
}

func (r *Recorder) summarize(record *store.LogLine) *recordSummary {
	summary := &recordSummary{
		id:          record.ID,
		at:          record.At,
		digest:      signedDigest(r.home.Settings, record),
		approval:    record.Approval,
		result:      record.Result,
		isOverruled: record.Overruled != nil,
		isDenied:    record.Decision == effect.Deny,
		hasError:    record.Error != "",
		needsOrder:  NeedsOrder(record),
	}
	if record.Response != nil {
		summary.response = ResponseDigest(record.Response)
	}
	for _, logged := range record.Proofs {
		if logged.Verdict != "" {
			summary.verdicts = append(summary.verdicts, logged.Verdict)
		}
	}
	return summary
}

func (s *recordSummary) compare(proof LogFacts) string {
	switch {
	case proof.ID != s.id || proof.Digest != s.digest:
		return "call or decision"
	// The digest does not cover an overruling decision, so a call that ran could be made to look denied.
	case s.isOverruled && (!s.isDenied || proof.mayHaveRun()):
		return "call or decision"
	// Nor does it cover the approval and the other fields below, which are logged later.
	case s.approval == outcome.ApprovalPrompt && !proof.Prompt:
		return "approval"
	case s.approval != "" && s.approval != outcome.ApprovalPrompt && proof.lacksSignedApproval:
		return "approval"
	case s.result != "" && proof.Result != "" && s.result != proof.Result:
		return "result"
	case proof.Verdict != "" && len(s.verdicts) > 0 && !slices.Contains(s.verdicts, proof.Verdict):
		return "verdict"
	case s.response != "" && proof.response != "" && proof.response != s.response:
		return "response"
	}
	return ""
}

// UnsubmittedIDs returns the IDs of the records whose proofs are not in the ledger yet.
func (r *Recorder) UnsubmittedIDs() (map[string]bool, error) {
	ids := map[string]bool{}
	err := r.home.Store.View(func(tx *store.Tx) {
		for _, pending := range decodePending(tx.AllPending()) {
			ids[pending.Record] = !pending.Overdue
		}
		for item := range tx.Items() {
			ids[item.Record] = true
		}
	})
	return ids, err
}

// Difference is a call about which the log and the ledger disagree.
type Difference struct {
	ID   string `json:"id"` // of the record in the log
	At   string `json:"at"`
	What string `json:"what"`
}

// Entry is a proof in the ledger.
type Entry struct {
	At      time.Time       // when the region recorded it
	Data    pci.Value       // payload.data
	Verdict outcome.Verdict // "" unless the proof is a call

	IsErased bool // an order of the region covers the proof
}

// Values of [Difference.What], besides the results of [Recorder.Compare].
const (
	Missing  = "missing from the log"
	Unproven = "missing from the ledger"
	// Unordered means that the texts of a call were removed, although the region has no erasure of it.
	Unordered = "text, and no erasure covers the call; a restore may have lost it"
)

// CompareLog compares the calls in the log with their proofs. The caller passes the region's proofs, latest first.
// CompareLog reads no more of them than it needs. It returns the number of calls whose proof says the same.
func (r *Recorder) CompareLog(proofs iter.Seq2[Entry, error]) (matching int, differences []Difference, err error) {
	now := store.FormatTime(time.Now())
	run := &comparison{recorder: r, began: now, oldestLogged: now, oldestProven: now}

	// A call goes from the log through the outbox to the ledger. Reading them in that order misses none on its way.
	if err := run.readLog(); err != nil {
		return 0, nil, err
	}
	unsubmitted, err := r.UnsubmittedIDs()
	if err != nil {
		return 0, nil, err
	}
	if err := run.compareWithLedger(proofs); err != nil {
		return 0, nil, err
	}

	// Report the records that should have a proof. One that logs an error may never have had any.
	for id, record := range run.records {
		inEarlierLedger := record.at < run.oldestProven
		if !inEarlierLedger && !run.proven[id] && !unsubmitted[id] && !record.hasError {
			run.differences = append(run.differences, Difference{id, record.at, Unproven})
		}
		if record.needsOrder && run.hasOwnEntry[id] {
			run.differences = append(run.differences, Difference{id, record.at, Unordered})
		}
	}

	slices.SortFunc(run.differences, func(a, b Difference) int {
		return cmp.Or(strings.Compare(a.At, b.At), strings.Compare(a.ID, b.ID))
	})
	return run.matching, run.differences, nil
}

// comparison is the state of one [Recorder.CompareLog]. Its times are in [store.TimeLayout].
type comparison struct {
	recorder *Recorder
	began    string

	records      map[string]*recordSummary // by ID
	oldestLogged string                    // older proofs are not compared
	proven       map[string]bool           // by ID
	hasOwnEntry  map[string]bool           // the same, without the calls of which only a result was read
	oldestProven string

	matching    int
	differences []Difference
}

// readLog loads the log records, reports duplicate IDs, and sets the start of the period to compare.
func (c *comparison) readLog() error {
	c.records = map[string]*recordSummary{}
	for record, err := range c.recorder.home.Store.Records() {
		if err != nil {
			return err
		}
		if c.records[record.ID] != nil {
			c.differences = append(c.differences, Difference{record.ID, record.At, "duplicated in the log"})
		}

		c.records[record.ID] = c.recorder.summarize(record)
		c.oldestLogged = min(c.oldestLogged, record.At)
	}

	// If no line was deleted because of its age, the log must have the call of even the oldest proof.
	return c.recorder.home.Store.View(func(tx *store.Tx) {
		if tx.LogIsComplete() {
			c.oldestLogged = ""
		}
	})
}

// compareWithLedger compares each call with its latest proof. It stops at the first entry that is older than the log.
func (c *comparison) compareWithLedger(proofs iter.Seq2[Entry, error]) error {
	homeID := c.recorder.home.ID()
	c.proven, c.hasOwnEntry = map[string]bool{}, map[string]bool{}
	for entry, err := range proofs {
		if err != nil {
			return err
		}
		if store.FormatTime(entry.At) < c.oldestLogged {
			break
		}

		proof := ReadLogFacts(entry.Data)
		proof.Verdict = entry.Verdict
		isOwn := proof.ID != "" && proof.homeID == homeID
		inPeriod := c.oldestLogged <= proof.At && proof.At <= c.began
		if record := c.records[proof.ID]; isOwn && record != nil && record.needsOrder {
			record.needsOrder = !entry.IsErased
			c.hasOwnEntry[record.id] = c.hasOwnEntry[record.id] || entry.Verdict != ""
		}
		if !isOwn || !inPeriod || c.proven[proof.ID] {
			continue
		}

		// These are parts of the entry's text, all of which they would keep in memory.
		proof.ID, proof.At = strings.Clone(proof.ID), strings.Clone(proof.At)
		c.proven[proof.ID] = true
		c.oldestProven = min(c.oldestProven, proof.At)

		what := Missing
		if record := c.records[proof.ID]; record != nil {
			what = record.compare(proof)
		}
		if what == "" {
			c.matching++
		} else {
			c.differences = append(c.differences, Difference{proof.ID, proof.At, what})
		}
	}
	return nil
}

// ResponseDigest returns the digest of a model response's metadata. The step includes it, so that a later change of the
// token counts in the log can be detected.
func ResponseDigest(response *wire.ModelResponse) string {
	return homefile.ShortDigest(homefile.Marshal(response))
}
