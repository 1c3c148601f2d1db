package govern

import (
	"cmp"
	"encoding/json"
	"iter"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/pci"
)

// A proof has a digest of the call's first line in the log, so a later change of that line can be detected.

const logDigestDigits = 32

// LogDigest returns a keyed digest of what the log said about a call before it ran.
func (g *Governor) LogDigest(r *LogLine) string {
	line := r.first
	if line == nil {
		line = logLine(r)
	}

	var members map[string]json.RawMessage
	if json.Unmarshal(line, &members) != nil {
		return ""
	}

	for _, late := range [...]string{"waiting", "awaits", "took_us", "approval", "approver", "approved_by", "standing", "proofs", "error"} { // not known yet when the proof is made
		delete(members, late)
	}
	return g.keyed("log", string(marshal(members)))[:logDigestDigits]
}

// Logged has the facts about a log record that a proof contains.
type Logged struct {
	ID     string // of the record
	At     string // time of the call
	home   string // beginning of the session's name, which differs between homes
	Digest string // see [Governor.LogDigest]
	Result string // "" if the proof has none
	Click  bool   // the user approved the call in the agent CLI
	answer string // see [answerDigest]

	unsigned bool // it records a call that neither used a signed approval nor waited for one
}

// LoggedIn reads the data of a proof. The ID is "" if the proof is not about a call in a log.
func LoggedIn(data pci.Value) (l Logged) {
	meta := data.At("meta")
	log := data.At("meta", "log")
	text := func(of pci.Value, name string) string { return of.At(name).String() }
	home, _, _ := strings.Cut(strings.TrimPrefix(text(data, "session"), "hook-"), "-")
	l = Logged{
		ID:     text(log, "id"),
		At:     text(meta, "at"),
		home:   home,
		Digest: text(log, "digest"),
		Result: text(meta, "result"),
		Click:  text(data, "approval") == ApprovalClick,
	}
	l.Click = l.Click || text(meta, "approval") == ApprovalClick // in a stand-in
	l.answer = text(meta, "answer")

	_, isCall := data.Get("effects")
	namesSigned := text(data, "approval") != "" && !l.Click
	waited := text(meta, "awaits") != ""
	l.unsigned = isCall && !namesSigned && !waited

	f, judged := data.At("observation").Float64()
	switch verdict := text(meta, "verdict"); {
	case l.Result != "":
	case verdict == verdictDenied || verdict == verdictWithheld:
		l.Result = "none"
	case judged && f == observedFailed:
		l.Result = ResultFailed
	case judged:
		l.Result = ResultDone
	}
	return l
}

// Compare returns the part of a record that differs from its proof, or "".
func (g *Governor) Compare(r *LogLine, l Logged) string {
	switch {
	case l.ID != r.ID || l.Digest != g.LogDigest(r):
		return "call or decision"
	case r.Approval == ApprovalClick && !l.Click:
		return "approval"
	case r.Approval != "" && r.Approval != ApprovalClick && l.unsigned:
		return "approval"
	case r.Result != "" && l.Result != "" && r.Result != l.Result:
		return "result"
	case r.Answer != nil && l.answer != "" && l.answer != answerDigest(r.Answer):
		return "answer"
	}
	return ""
}

// Unproven returns the ids of the records whose proofs are not in the ledger yet.
func (g *Governor) Unproven() (map[string]bool, error) {
	ids := map[string]bool{}

	// The notes come first, so that no record is missed on its way to the outbox.
	for _, path := range g.glob(dirPending, "*", "*.json") {
		var note struct{ Record string }
		if _, err := readIfWhole(path, &note); err != nil {
			return ids, err
		}
		ids[note.Record] = true
	}

	return ids, g.each(func(i *OutboxItem) error {
		ids[i.Record] = true
		return nil
	})
}

// Difference is a call about which the log and the ledger disagree.
type Difference struct {
	ID   string `json:"id"` // of the record in the log
	At   string `json:"at"`
	What string `json:"what"`
}

// Entry is a proof in the ledger.
type Entry struct {
	At   time.Time // when the region recorded it
	Data pci.Value // payload.data
}

// Values of [Difference.What], besides the results of [Governor.Compare].
const (
	Missing  = "missing in the log"
	Unproven = "missing in the ledger"
)

// CompareLog compares the calls in the log with their proofs: all calls, or only those with the given ids. The caller
// passes the region's proofs, newest first. CompareLog reads no more of them than it needs. It returns the number of
// calls whose proof says the same.
func (g *Governor) CompareLog(
	proofs iter.Seq2[Entry, error], only ...string,
) (same int, differ []Difference, err error) {
	began := timeText(time.Now())
	records := map[string]*LogLine{}
	oldest := began
	wanted := func(id string) bool { return len(only) == 0 || slices.Contains(only, id) }
	for r, err := range g.Records() {
		if err != nil {
			return 0, nil, err
		}
		if !wanted(r.ID) {
			continue
		}
		if _, twice := records[r.ID]; twice {
			differ = append(differ, Difference{r.ID, r.At, "twice in the log"})
		}

		records[r.ID], oldest = r, min(oldest, r.At)
		if len(records) == len(only) {
			break
		}
	}

	if _, err := os.Stat(g.logFile(logFilesMax)); err != nil && len(only) == 0 {
		oldest = "" // no record was deleted because of its age
	}

	waiting, err := g.Unproven() // after the log and before the ledger, so that no record is missed on its way
	if err != nil {
		return 0, nil, err
	}

	first := began
	seen := map[string]bool{}
	for e, err := range proofs {
		if err != nil {
			return 0, nil, err
		}
		if timeText(e.At) < oldest {
			break
		}

		l := LoggedIn(e.Data)
		if l.ID == "" || l.home != g.id() || l.At > began || l.At < oldest || seen[l.ID] || !wanted(l.ID) {
			continue
		}

		first, seen[l.ID] = min(first, l.At), true
		what := Missing
		if r := records[l.ID]; r != nil {
			what = g.Compare(r, l)
		}
		if what == "" {
			same++
			continue
		}
		differ = append(differ, Difference{l.ID, l.At, what})
	}

	for id, r := range records {
		if r.At >= first && !seen[id] && !waiting[id] && r.Error == "" { // older ones are in an earlier ledger
			differ = append(differ, Difference{id, r.At, Unproven})
		}
	}

	slices.SortFunc(differ, func(a, b Difference) int {
		return cmp.Or(strings.Compare(a.At, b.At), strings.Compare(a.ID, b.ID))
	})
	return same, differ, nil
}
